# shellcheck shell=bash
replace '--connections 1000' '--connections 50'
replace '--duration 60s' '--count 1000'
replace '--rate 20000' '--rate 200 --count 400'

run 'hotfire topic create'
run 'hotfire bench produce'
expect '^messages +1,000$'
run 'hotfire bench latency'
expect '^missing +0$'
