#!/usr/bin/env python3
# Counts once a second, and continues on another machine after a move.
#   drm work ticker -- python3 worker.py    # on every machine
#   drm put ticker/a '{}'
import json, os, signal, sys, time

stopping = False

def request_stop(*_):  # finish the current step, so that a planned move repeats nothing
    global stopping
    stopping = True

signal.signal(signal.SIGTERM, request_stop)
resource = json.load(sys.stdin)  # {"id":"a","epoch":"48102","spec":{},"saved":{"n":7}}
n = (resource["saved"] or {}).get("n", 0)  # "saved" is null in the first run

while not stopping:
    n += 1
    print(f"{resource['id']} epoch={resource['epoch']} n={n}", flush=True)  # your work goes here
    # Save after the work: a crash may then repeat steps, but never skips one.
    with open(os.environ["DRM_SAVE"], "w") as cursor:
        json.dump({"n": n}, cursor)
    time.sleep(1)

sys.exit(143)  # 0 would mean "done", and nothing would restart the worker after a plain kill
