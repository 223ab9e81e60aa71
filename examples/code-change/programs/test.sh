#!/bin/sh
# Accepts the work if the project's tests pass. The worker is shown only the first lines, so these are the errors.
cd "$ANTHILL_WORKSPACE" || exit 2
output=$(python3 -m unittest 2>&1) && exit 0
printf '%s\n' "$output" | grep -E '^(FAIL|ERROR|[A-Za-z]*Error)'
exit 1
