#!/usr/bin/env bash
# Counts once a second, and continues on another machine after a move.
#   drm work ticker -- bash worker.sh    # on every machine
#   drm put ticker/a '{}'
set -eu

# Finish the current step on SIGTERM, so that a planned move repeats nothing.
# Child processes get the signal too; to let one finish, run (trap '' TERM; COMMAND).
stopping=false
trap 'stopping=true' TERM

# "saved" comes last, and is null in the first run. Use jq to read the spec.
read -r resource # {"id":"a","epoch":"48102","spec":{},"saved":{"n":7}}
n=0 cursor='"saved":\{"n":([0-9]+)\}\}$'
if [[ $resource =~ $cursor ]]; then n=${BASH_REMATCH[1]}; fi

until $stopping; do
  n=$((n + 1))
  echo "${DRM_RESOURCE#*/} epoch=$DRM_EPOCH n=$n" # your work goes here
  # Save after the work: a crash may then repeat steps, but never skips one.
  echo "{\"n\":$n}" >"$DRM_SAVE"
  sleep 1 &
  wait $! || true # SIGTERM ends the wait
done
exit 143 # 0 would mean "done", and nothing would restart the worker after a plain kill
