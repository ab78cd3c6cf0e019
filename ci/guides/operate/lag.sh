# shellcheck shell=bash
. "$ci/guides/nodes.sh"
send_orders() { seq -f 'order %.0f' "$1" | hotfire produce -t Orders --ordered-by nothing; }
hotfire topic create Orders --queues 2
for group in billing shipping; do hotfire group create "$group"; done
for queue in 0 1; do seq -f 'order %.0f' 4 | hotfire produce -t Orders --queue "$queue"; done
for group in billing shipping; do hotfire consume -t Orders -g "$group" --from first --max 8 >/dev/null; done
# A consumer that exits early has not yet committed an offset for its retry topic.
hotfire consume -t Orders -g billing >"$SCRATCH/billing.log" 2>&1 &
await_output '^%RETRY%billing ' hotfire group show billing
stop $!
id=$(hotfire produce -t Orders --queue 0 --print-id 'order 11')
send_orders 29

await_output 'billing +Orders +30 ' hotfire lag
run 'hotfire lag'
await 'hotfire group show billing'

# The consumer hangs while it prints a message that does not fit into the unread pipe.
head -c 2000000 /dev/zero | tr '\0' x | hotfire produce -t Orders --queue 0
mkfifo unread
hotfire consume -t Orders -g shipping 1<>unread 2>"$SCRATCH/shipping.log" &
consumer=$!
await_output listener-hung hotfire group show shipping
replace shipping-1 "$(awk '$1 == "owner" { print $2; exit }' <<<"$output")"
run 'hotfire group show shipping'
disown "$consumer"
kill -KILL "$consumer"

replace 7F00000190EE8560FC550268F1AA0000 "$id"
run 'hotfire message query'
run 'hotfire group reset'
expect 'broker-a:0 +4 +5 +skips 1$'

hotfire group update billing --retry-policy 2h
hotfire consume -t Orders -g billing --reject --max 31 >/dev/null
await 'hotfire group show billing'

send_orders 30
run 'hotfire topic create'
run 'hotfire topic copy'
expect '^copied 30 messages to 16 queues'
run 'hotfire lag --group billing'
expect 'billing +Orders +0 '
