#!/usr/bin/env node
// Counts once a second, and continues on another machine after a move.
//   drm work ticker -- node worker.js    # on every machine
//   drm put ticker/a '{}'
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");

// Finish the current step on SIGTERM, so that a planned move repeats nothing.
let stopping = false;
process.on("SIGTERM", () => (stopping = true));

async function main() {
  // {"id":"a","epoch":"48102","spec":{},"saved":{"n":7}}; "saved" is null in the first run
  const { id, epoch, saved } = JSON.parse(fs.readFileSync(0, "utf8"));
  for (let n = (saved?.n ?? 0) + 1; !stopping; n++) {
    console.log(`${id} epoch=${epoch} n=${n}`); // your work goes here
    // Save after the work: a crash may then repeat steps, but never skips one.
    fs.writeFileSync(process.env.DRM_SAVE, JSON.stringify({ n }));
    await sleep(1000);
  }
  process.exitCode = 143; // 0 would mean "done", and nothing would restart the worker after a plain kill
}

main();
