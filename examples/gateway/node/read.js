const fs = require('node:fs');
const { serving } = require('./gateway');
const show = async record => console.log(`read ${record.value}`);

// A cursor covers whole responses, so `next` has the offset after each partition's last handled record.
const place = fs.existsSync('place.json') ? JSON.parse(fs.readFileSync('place.json')) : { cursor: 'earliest', next: {} };
function save() {
  fs.writeFileSync('place.new', JSON.stringify(place));
  fs.renameSync('place.new', 'place.json');
}

serving(client => client.Read({ topic: 'orders', start: place.cursor }), async ({ responses, isOver }) => {
  let hasCaughtUp = false;
  for await (const { records, cursor, caughtUp } of responses) {
    for (const record of records) {
      if (record.offset < place.next[record.partition]) continue;
      if (await isOver()) return;
      await show(record);
      place.next[record.partition] = record.offset + 1;
      save();
    }
    place.cursor = cursor;
    save();
    if (caughtUp && !hasCaughtUp) console.error('caught up');
    hasCaughtUp = caughtUp;
  }
});
