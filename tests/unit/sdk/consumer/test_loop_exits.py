"""How each kind of loop is seen to end. This depends on the interpreter's bytecode."""

import asyncio
import sys
from contextlib import aclosing, closing, nullcontext, suppress
from itertools import islice, takewhile

import pytest

from streamkeep.consumer.group.loops import LoopWatcher, Outcome


def breaks(items):
    for _item in items:
        break


def returns(items):
    for item in items:
        return item + 1
    return None


def breaks_with_a_counter(items):
    for count, _item in enumerate(items):
        if count == 1:
            break


def breaks_after_recovering(items):
    with closing(items):
        for item in items:
            try:
                item / 0
            except ZeroDivisionError as error:
                str(error)
            break


def raises(items):
    for _item in items:
        raise LookupError


def raises_through_finally(items):
    for item in items:
        try:
            {}[item]
        finally:
            str(item)


def raises_in_a_call(items):
    for _item in items:
        raises([1])


def breaks_in_a_handler(items):
    for item in items:
        try:
            {}[item]
        except LookupError as error:
            str(error)
            break


def returns_in_a_handler(items):
    for item in items:
        try:
            {}[item]
        except LookupError:
            return item
    return None


def raises_with_a_counter(items):
    for _count, _item in enumerate(items):
        raise LookupError


def takes_some(items):
    for _item in islice(items, 2):
        pass


def drops_the_item_that_ends_it(items):
    for _item in takewhile(lambda item: item < 2, items):
        pass


def drops_an_item_without_a_partner(items):
    for _item, _number in zip(items, range(2), strict=False):
        pass


def searches(items):
    next(item for item in items if item == 1)


def abandons_a_generator(items):
    def relay():
        for item in items:
            yield item + 1

    next(relay())


def breaks_in_a_handler_before_finally(items):
    for item in items:
        try:
            {}[item]
        except LookupError:
            break
        finally:
            str(item)


def breaks_in_a_handler_within_with(items):
    for item in items:
        with nullcontext():
            try:
                {}[item]
            except LookupError:
                break


def breaks_in_a_nested_handler(items):
    for item in items:
        try:
            {}[item]
        except LookupError:
            try:
                item / 0
            except ZeroDivisionError:
                pass
            finally:
                str(item)
            break


def breaks_after_a_group_of_exceptions(items):
    for item in items:
        has_failed = False
        try:
            {}[item]
        except* LookupError:
            has_failed = True
        if has_failed:
            break


def breaks_after_suppressing(items):
    for item in items:
        with suppress(LookupError):
            {}[item]
            continue
        break


def gives_up_above_the_handler(items):
    for item in items:
        for attempt in range(3):
            if attempt == 2:
                return
            with suppress(LookupError):
                {}[item]
        break


def breaks_between_other_handlers(items):
    for _attempt in range(2):
        with suppress(ZeroDivisionError):
            1 / 0  # noqa: B018
        with nullcontext():
            for item in items:
                if [each for each in range(item + 1) if each]:
                    break
        with suppress(ZeroDivisionError):
            1 / 0  # noqa: B018


def breaks_within_a_handler(items):
    try:
        raise OSError
    except OSError:
        for _item in items:
            break


def breaks_after_finally(items):
    for item in items:
        try:
            str(item)
        finally:
            str(item)
        break


def breaks_with_a_counter_after_a_failed_attempt(items):
    for attempt in range(2):
        try:
            1 / attempt
            for _count, _item in enumerate(items):
                break
        except ZeroDivisionError:
            continue


PROGRAMS = {
    Outcome.PROCESSED: (
        *(breaks, returns, breaks_with_a_counter, breaks_between_other_handlers, breaks_within_a_handler),
        *(breaks_after_finally, breaks_with_a_counter_after_a_failed_attempt),
    ),
    Outcome.FAILED: (raises, raises_through_finally, raises_in_a_call),
    Outcome.DOUBTFUL: (
        *(breaks_in_a_handler, returns_in_a_handler, breaks_after_recovering, breaks_after_suppressing),
        *(breaks_in_a_handler_before_finally, breaks_in_a_handler_within_with, breaks_in_a_nested_handler),
        *(breaks_after_a_group_of_exceptions, gives_up_above_the_handler),
    ),
    Outcome.UNKNOWN: (
        *(raises_with_a_counter, takes_some, searches, abandons_a_generator),
        *(drops_the_item_that_ends_it, drops_an_item_without_a_partner),
    ),
}


@pytest.mark.parametrize(("program", "outcome"), [(each, key) for key in PROGRAMS for each in PROGRAMS[key]])
def test_the_end_of_a_loop_is_recognized(program, outcome):
    watcher = LoopWatcher(has_group=True)
    with suppress(LookupError):
        program(watcher.generator(number for number in range(5)))
    assert watcher.outcome is outcome


async def breaks_after_waiting(items):
    async for _item in items:
        await asyncio.sleep(0)
        break


async def breaks_after_awaiting_in_a_handler(items):
    async for item in items:
        try:
            {}[item]
        except LookupError:
            async for _nothing in no_items():
                await asyncio.sleep(0)
            break


async def no_items():
    for item in ():
        yield item


async def is_cancelled_in_a_coroutine(items):
    async for _item in items:
        asyncio.current_task().cancel()
        await asyncio.sleep(60)


async def is_cancelled_at_a_future(items):
    async for _item in items:
        asyncio.current_task().cancel()
        await asyncio.Future()


async def is_cancelled_while_reading(items):
    async for _item in items:
        asyncio.current_task().cancel()


@pytest.mark.parametrize(
    ("program", "outcome"),
    [
        (breaks_after_waiting, Outcome.PROCESSED),
        (breaks_after_awaiting_in_a_handler, Outcome.DOUBTFUL),
        (is_cancelled_in_a_coroutine, Outcome.FAILED),
        (is_cancelled_at_a_future, Outcome.FAILED),
        (is_cancelled_while_reading, Outcome.UNKNOWN),
    ],
)
def test_the_end_of_an_asynchronous_loop_is_recognized(program, outcome):
    watcher = LoopWatcher(has_group=True)

    async def numbers():
        for number in range(5):
            await asyncio.sleep(0)
            yield number

    async def main():
        with suppress(asyncio.CancelledError):
            async with aclosing(watcher.async_generator(numbers())) as items:
                await program(items)

    asyncio.run(main())
    assert watcher.outcome is outcome


def test_a_tracer_does_not_hide_a_break():
    def tracer(*_event):
        return tracer

    watcher, previous = LoopWatcher(has_group=True), sys.gettrace()
    sys.settrace(tracer)
    try:
        breaks(watcher.generator(number for number in range(5)))
    finally:
        sys.settrace(previous)
    assert watcher.outcome is Outcome.PROCESSED
