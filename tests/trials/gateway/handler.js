// Replaces the examples' handler, which is console.log, with the one that HANDLER names. See handlers.py.
const fs = require('node:fs');
const { setTimeout } = require('node:timers/promises');
const { HANDLER, MEMBER, PAUSE_MS } = process.env;
const note = (event, value) => fs.appendFileSync('events', `${MEMBER} ${event} ${value}\n`);
let count = 0;

console.log = async text => {
  const value = text.split(' ')[1], number = ++count;
  note('began', value);
  if (number === 3) note('troubled', value);
  if (HANDLER === 'throws' && (number === 3 || number === 6)) {
    note('failed', value);
    throw number === 3 ? new Error('a bug') : Object.assign(new Error('10 ABORTED'), { code: 10, metadata: {} });
  }
  if (HANDLER === 'hangs' && number === 3) await new Promise(() => {});
  if (HANDLER === 'slow') await setTimeout(Number(PAUSE_MS));
  if (HANDLER === 'blocks' && number === 3) {
    while (!fs.existsSync('go-on')) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100);
  }
  if (HANDLER.startsWith('SIG') && number >= 3) {
    while (!fs.existsSync('go-on')) await setTimeout(100);
  }
  note('ended', value);
};
