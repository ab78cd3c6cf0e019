# shellcheck shell=bash source=ci/guides/clients.sh
# No reference cluster.
. "$ci/guides/clients.sh"
export TMPDIR=$SCRATCH

# These scripts replace the reader's tests. The first repeats a failed send, and the second waits for a delayed message.
echo 'for attempt in {1..20}; do hotfire produce -t Orders order && exit; sleep 0.2; done; exit 1' >send.sh
echo 'hotfire produce -t Orders --delay 30m order && timeout 120 hotfire consume -t Orders --from first --max 1' >delay.sh

replace 'mvn test' 'bash send.sh'
run 'hotfire chaos --runs 20'
expect '^all 20 runs passed; injected: .*[1-9]'

# One run is enough to check the workflow's options.
bash -c "$(block yaml | sed -n 's/--runs 20/--runs 1/; s/mvn -B test/bash send.sh/; s/^- run: //p')"
verify '^Orders$' jq --raw-output .topic faults.jsonl

replace pytest 'bash send.sh'
run 'hotfire chaos --faults duplicate'
expect 'injected: duplicate [1-9]'

replace 'mvn test' 'bash delay.sh'
run 'hotfire chaos --faults none'
expect "^$(block text 3 | tail -n 1)$"

for prefix in 'cd examples' 'hotfire chaos --seed' 'hotfire chaos --seed'; do
  omit "$prefix" 'the step "chaos" of ci/full runs both versions of double-charge with this seed and fault'
done
