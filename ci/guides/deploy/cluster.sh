# shellcheck shell=bash
# No reference cluster.
. "$ci/guides/nodes.sh"
for number in 1 2 3; do replace "mq$number.example" "$subnet.$number"; done

run 'hotfire cluster init'
omit 'scp' 'it needs another machine'
omit 'sudo mv' 'it needs root on another machine'
omit 'sudo chown' 'it needs root on another machine'
omit 'sudo systemctl' 'it needs systemd'

jq '.settings.maxMessageSize = 8388608' prod/operator/cluster.json >edited.json
cp edited.json prod/operator/cluster.json
run 'hotfire cluster generate'
for host in "$subnet".{1,2,3}; do
  cp -a "prod/$host" .
  start_node "$host" "$host"
done
await_healthy
await_output 8388608 hotfire broker config --get maxMessageSize

mkdir moved && mv prod moved && cd moved
sed -i "s,$HOME/prod,$PWD/prod," prod/operator/client.toml
run 'hotfire context add'
await_healthy
