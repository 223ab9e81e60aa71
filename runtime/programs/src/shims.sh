#!/bin/sh
# Runs the real `chmod` or `ld`, and then replaces the files that should be executable with executable copies.
PATH=$ANTHILL_PATH
name=${0##*/}
"$name" "$@" || exit
if [ "$name" = ld ]; then
    output=a.out
    while [ $# -gt 1 ]; do
        if [ "$1" = -o ]; then output=$2; fi
        shift
    done
    set -- "$output"
else
    case $1 in
    *[+=]x* | *[+=]rx* | *[+=]rwx* | [57][0-7][0-7] | 0[57][0-7][0-7]) shift ;;
    *) exit 0 ;;
    esac
fi
for file; do
    if [ -f "$file" ] && [ ! -L "$file" ] && [ ! -x "$file" ]; then
        cp -- "$0" "$file.$$" && cat -- "$file" >"$file.$$" && mv -f -- "$file.$$" "$file" || exit
    fi
done
