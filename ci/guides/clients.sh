# shellcheck shell=bash
# Functions that the scripts of several guides share.

# block LANGUAGE [NUMBER]: prints the page's first code block in this language, or the block with this number.
block() {
  awk -v fence="\`\`\`$1" -v number="${2:-1}" '
    /^```/ { is_selected = $0 == fence && ++count == number; next }
    is_selected { print; is_found = 1 }
    END { exit !is_found }' "$ci/../docs/$page.md"
}

# run_inline PREFIX: runs the first command in the page's prose that starts with PREFIX. Sets $output.
run_inline() {
  command=$(grep -om1 "\`$1[^\`]*\`" "$ci/../docs/$page.md" | sed -n '1s/`//gp') || fail "docs/$page.md lacks $1"
  echo "$page.md: $command"
  output=$(bash -c "$command" 2>&1 </dev/null) || fail "$output"
}

# prints PATTERN COMMAND...: succeeds if the command succeeds, and its output matches the extended regular expression.
prints() { output=$("${@:2}" 2>&1 </dev/null) && grep -qE -- "$1" <<<"$output"; }

# verify PATTERN COMMAND...: repeats a command that changes nothing, until its output matches.
verify() { retry 120 prints "$@" || fail "the output of \`${*:2}\` does not match $1: $output"; }

# operator ARGUMENT...: runs hotfire with the operator's account, and hides its standard output.
operator() { hotfire --context operator "$@" >/dev/null; }

# use_account NAME RULE...: grants the rules to an account of the reference cluster, and runs later commands with it.
use_account() {
  local rules=("${@:2}")
  operator account update "$1" "${rules[@]/#/--allow=}"
  export HOTFIRE_CONTEXT=$1
}

# use_python_sdk: sets $python to an interpreter with the gRPC SDK. pip needs the user's own home directory.
use_python_sdk() { python=$(unset HOME && HOME=~ "$ci/interop/build" grpc-python)/venv/bin/python; }
