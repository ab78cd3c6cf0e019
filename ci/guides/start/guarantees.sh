# shellcheck shell=bash source=ci/guides/clients.sh
. "$ci/guides/clients.sh"
operator topic create Orders
use_account shop-app Topic:Orders=Pub

run 'hotfire produce'
HOTFIRE_CONTEXT=operator run 'hotfire broker config'
