"""The registry refuses another meaning for old data at every level but NONE, and imports any history."""

from streamkeep_services.registry.state import LEVELS
from tests.simulated.registry.test_rest import play
from tests.simulator.registry.process import avro

PLAIN = {"name": "at", "type": "long", "default": 0}
TIME = PLAIN | {"type": {"type": "long", "logicalType": "timestamp-millis"}}
GAP = [avro("R", PLAIN), avro("R"), avro("R", TIME)]


def test_only_the_level_none_accepts_another_meaning():
    async def story(it, _):
        for level in LEVELS:
            await it.ok("PUT", f"/config/{level}", {"compatibility": level})
            for schema in GAP[:2]:
                await it.register(level, schema)
            offer = {"schema": GAP[2]}
            tested = await it.ok("POST", f"/compatibility/subjects/{level}/versions/latest", offer)
            answer = await it.call("POST", f"/subjects/{level}/versions", offer)
            assert tested["is_compatible"] == (answer.status == 200) == (level == "NONE")
            assert level == "NONE" or "the field at of R" in answer.body["message"]

    play(story)


def test_an_imported_history_is_accepted_and_goes_on():
    async def story(it, _):
        await it.ok("PUT", "/mode/s", {"mode": "IMPORT"})
        for number, schema in enumerate(["{broken", *GAP], 1):
            await it.register("s", schema, id=number, version=number)
        await it.ok("PUT", "/mode/s", {"mode": "READWRITE"})
        await it.register("s", avro("R", TIME, "more"))
        await it.ok("DELETE", "/subjects/s/versions/1")
        await it.ok("PUT", "/config/s", {"compatibility": "FULL_TRANSITIVE"})
        await it.register("s", avro("R", TIME, "more", "most"))

    play(story)
