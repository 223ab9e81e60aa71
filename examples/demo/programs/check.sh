# A house rule that no prompt mentions: the team has to learn it from this check.
closing='Yours, the Acorn Shop'
tail -n 1 | grep -qF "$closing" && exit 0
echo "A reply must end with the line \"$closing\""
exit 1
