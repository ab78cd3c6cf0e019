//! `hotfire completion`: generates shell completion scripts.
//!
//! The scripts for bash, zsh and fish call this command again with the words before the cursor, to
//! complete the names of topics, groups and contexts. clap's own dynamic completion is unstable.

mod names;

use clap::Args;
use clap_complete::Shell;

use crate::failure::Failure;
use crate::term::output;

/// The first line of the function that clap generates for bash and zsh.
const ENTRY_POINT: &str = "_hotfire() {\n";

/// Code for the start of that function. `COMP_WORDS` is unsuitable, because it splits `HOST:PORT`.
const BASH: &str = r#"    local words names name
    read -ra words <<< "${COMP_LINE:0:COMP_POINT}_"
    if [[ ${words[${#words[@]}-1]} != -* ]] &&
        names=$("$1" completion bash -- "${words[@]:0:${#words[@]}-1}" 2>/dev/null); then
        COMPREPLY=()
        while read -r name; do
            [[ $name && $name == "$2"* ]] && printf -v name %q "$name" && COMPREPLY+=("$name")
        done <<< "$names"
        return 0
    fi
"#;
const ZSH: &str = r#"    local names
    if [[ $PREFIX != -* ]] &&
        names=$($words[1] completion zsh -- "${(@)words[1,CURRENT-1]}" 2>/dev/null); then
        compadd -- ${(f)names}
        return
    fi
"#;
const FISH: &str = r#"function __hotfire_find_names
    string match -q -- '-*' (commandline -ct); and return 1
    set -l words (commandline -opc)
    set -g __hotfire_names ($words[1] completion fish -- $words 2>/dev/null)
    set -q __hotfire_names[1]
end
complete -c hotfire -n __hotfire_find_names -f -a '$__hotfire_names'
complete -c hotfire -n __hotfire_find_names -s t -l topic -s g -l group -l pop -l pull -l context -x -a '$__hotfire_names'
"#;

/// Arguments of `completion`.
#[derive(Debug, Args)]
pub(crate) struct CompletionArgs {
    /// Generate the script for this shell. In bash, load it with: source <(hotfire completion bash)
    #[arg(value_enum)]
    shell: Shell,
    /// Print the names that can follow these words, instead of the script
    #[arg(last = true, hide = true)]
    words: Vec<String>,
}

/// Prints the completion script for `cli`, or the names that the script requests.
pub(crate) async fn run(args: &CompletionArgs, mut cli: clap::Command) -> Result<(), Failure> {
    if let Some((_, words)) = args.words.split_first() {
        return names::print(cli, words).await;
    }
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut cli, "hotfire", &mut script);
    let script = String::from_utf8_lossy(&script).into_owned();
    let script = match args.shell {
        Shell::Bash => script.replacen(ENTRY_POINT, &[ENTRY_POINT, BASH].concat(), 1),
        Shell::Zsh => script.replacen(ENTRY_POINT, &[ENTRY_POINT, ZSH].concat(), 1),
        Shell::Fish => script + FISH,
        _ => script,
    };
    output::write(script.as_bytes()).map(drop)
}
