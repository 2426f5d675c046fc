const fs = require('node:fs');
const { addAbortSignal } = require('node:stream');
const { setImmediate } = require('node:timers/promises');
const { gateway, serving } = require('./gateway');
const show = async record => console.log(`read ${record.value}`);

// A cursor covers whole responses, so `next` has the offset after each partition's last handled record.
const place = fs.existsSync('place.json') ? JSON.parse(fs.readFileSync('place.json')) : { cursor: 'earliest', next: {} };
function save() {
  fs.writeFileSync('place.new', JSON.stringify(place));
  fs.renameSync('place.new', 'place.json');
}

serving(async stopping => {
  const stream = gateway.Read({ topic: 'orders', start: place.cursor }).on('error', () => {}); // The loop throws it.
  let hasCaughtUp = false;
  try {
    for await (const { records, cursor, caughtUp } of addAbortSignal(stopping, stream)) {
      for (const record of records) {
        if (record.offset < place.next[record.partition]) continue;
        await show(record);
        place.next[record.partition] = record.offset + 1;
        save();
        await setImmediate(null, { signal: stopping });
      }
      place.cursor = cursor;
      save();
      if (caughtUp && !hasCaughtUp) console.error('caught up');
      hasCaughtUp = caughtUp;
    }
  } finally {
    stream.cancel();
  }
});
