# shellcheck shell=bash
. "$ci/guides/nodes.sh"
require curl
export no_proxy='*'
replace 10.20.30.1 "${hosts[0]}"
replace 127.0.0.11 "${hosts[0]}"
replace 10.20.30.3 "${hosts[2]}"

await 'hotfire replica status'
await 'curl -s http://10.20.30.1:5557/readyz'
expect '^ready$'

setup=$(reference .setupDirectory) node=$(reference '.nodes[0].directory')
hotfire cluster renew "$setup" --days 10 >/dev/null
cp "$setup/${hosts[0]}/node.pem" "$node/renewed.pem"
mv "$node/renewed.pem" "$node/node.pem"
await 'curl -s http://127.0.0.11:8082/metrics'

kill_node "${hosts[2]}"
terminal=1 await 'hotfire cluster check' 1
