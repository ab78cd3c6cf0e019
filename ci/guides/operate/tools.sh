# shellcheck shell=bash source=ci/guides/clients.sh
. "$ci/guides/clients.sh"
require curl
await 'hotfire cluster'
await 'hotfire cluster check'

echo "tls.client.trustCertPath=$(reference .caFile)" >client.conf
cp "$(reference .operator.secretFile)" operator.key
replace ns1:9876 "$(reference .nodes[0].namesrv)"
run 'hotfire context add'
unset HOTFIRE_CONTEXT
run 'hotfire context use'
verify '^\* +prod ' hotfire context list
run 'source <(hotfire completion'
verify hotfire bash -c "$command"$'\ncomplete -p hotfire'

run 'hotfire topic create'
run 'hotfire group create'
seq 10 | hotfire produce -t Orders --ordered-by nothing
hotfire consume -t Orders -g billing --from first --max 10 >/dev/null
run 'hotfire group reset'
run 'hotfire topic delete'

run 'hotfire broker config brokerPermission'
run 'hotfire broker config --get brokerPermission'
expect 'brokerPermission +4 '
run 'hotfire broker config --unset'
run 'hotfire broker config fileReservedTime'
run 'hotfire broker config --get fileReservedTime'
expect 'fileReservedTime +168 '

operator topic create Archive
run 'hotfire consume'
[ "$(hotfire consume -t Archive --until-end | sort -n)" = "$(seq 10)" ] || fail "the copy differs from Orders"

# The nodes of the reference cluster have their own consoles, so this console serves another cluster.
start_standalone other brokerName=other
port=$("$XTASK" free-ports 1)
replace ns1:9876 "$namesrv"
replace 127.0.0.1:8082 "127.0.0.1:$port"
start 'hotfire console'
verify '"other"' curl -fsS --noproxy '*' "http://127.0.0.1:$port/api/v1/brokers"
