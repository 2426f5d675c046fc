"""Orders go from Flask under gunicorn to a queue's worker, and to a webhook that sometimes fails."""

import re
from operator import itemgetter

from werkzeug import Response

from tests.trials.use_cases.web import post, serving

ORDERS = [{"id": f"o{each}", "customer": f"zoë-{each % 7}", "express": each % 4 == 0} for each in range(400)]


def run(reader):
    requests = []

    def webhook(request):
        requests.append((request.headers["Idempotency-Key"], request.json))
        return Response(status=503 if len(requests) % 70 == 0 else 204)

    def by_customer(orders):
        return sorted(orders, key=itemgetter("customer"))

    with serving(reader.port(9000), webhook):
        reader.follow_section()
        reader.wait_for_listener("gunicorn", 8000)
        for number, order in enumerate(ORDERS):
            if number == len(ORDERS) // 2:
                reader.expect("the webhook is being called", lambda: bool(requests))
                reader.kill_leader("orders")
            post(reader.port(8000), "/orders", order)
        parcels = by_customer(each for each in ORDERS if not each["express"])
        what = f"the webhook has {len(parcels)} orders, in order and under one idempotency key each"
        reader.expect(what, lambda: by_customer(dict(requests).values()), parcels)
        assert len(requests) > len(parcels), "no failed request was repeated"
    worker = reader.program("python examples/messaging.py")
    express = {each["id"] for each in ORDERS if each["express"]}
    reader.expect(
        f"the worker has booked {len(express)} couriers",
        lambda: set(re.findall(r"o\d+", "\n".join(worker.lines))),
        express,
    )
