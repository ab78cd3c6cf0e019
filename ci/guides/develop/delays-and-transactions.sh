# shellcheck shell=bash source=ci/guides/clients.sh
. "$ci/guides/clients.sh"
use_python_sdk
operator topic create Reminders --type delay
operator topic create Orders --type transaction
use_account shop-lead Topic:Reminders=All Topic:Orders=All

run 'hotfire produce'
await 'hotfire delayed list'
replace 7F00000131EB938EC9D4026815770000 "$(awk 'END { print $NF }' <<<"$output")"
run 'hotfire delayed cancel'
[ -z "$(hotfire delayed list --json)" ] || fail "the cancelled message is still listed"

# The producer sends a half message, and exits without a commit. ci/interop/grpc/sdk.py describes the requests.
coproc GRPC_DEFAULT_SSL_ROOTS_FILE_PATH=$(reference .caFile) "$python" "$ci/interop/grpc/python/adapter.py"
request() { reference "$1 | tojson" >&"${COPROC[1]}"; read -rt 120 output <&"${COPROC[0]}"; expect '"result"'; }
request '{id: 1, target: 0, op: "start", kind: "producer", topic: "Orders", tls: true, endpoints: .nodes[0].grpc,
  key: .teams[0].lead.accessKey, secret: .teams[0].lead.secretKey}'
request '{id: 2, target: 1, op: "send", topic: "Orders", body: "order 1", transaction: true}'
kill "$COPROC_PID"

await 'hotfire tx list'
replace 0102FC0000000115530B49245D00000001 "$(awk 'END { print $NF }' <<<"$output")"
run 'hotfire tx commit'
verify '^order 1$' hotfire consume -t Orders --until-end
