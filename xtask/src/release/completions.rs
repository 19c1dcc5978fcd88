//! Completion scripts for the server. Unlike the tools, it has no command that prints them.
//!
//! Each script selects a list of words by the subcommands typed so far. For a flag's value, it offers file names.

use crate::help::Topic;

const BASH: &str = r#"# bash completion for etcd
_etcd() {
    local candidates current=${COMP_WORDS[COMP_CWORD]}
    COMPREPLY=()
    case "etcd ${COMP_WORDS[*]:1:COMP_CWORD-1} " in
CASES    esac
    if [[ $current == -* || "${COMP_WORDS[*]:0:COMP_CWORD}" != *" -"* ]]; then
        mapfile -t COMPREPLY < <(compgen -W "$candidates" -- "$current")
    fi
}
complete -o default -F _etcd etcd
"#;

const ZSH: &str = r#"#compdef etcd
local candidates typed="etcd ${words[2,CURRENT-1]} "
case $typed in
CASESesac
if [[ $PREFIX != *=* && ( $PREFIX == -* || $typed != *" -"* ) ]]; then
    compadd -- ${=candidates}
else
    compset -P 1 '-*='
    _files
fi
"#;

const FISH: &str = r#"# fish completion for etcd
function __etcd_candidates
    set -l words (commandline -opc)
    set -l current (commandline -ct)
    set words[1] etcd
    if string match -q -- '-*' $words; and not string match -q -- '-*' $current
        return
    end
    switch "$words "
CASES    end
end
complete -c etcd -a '(__etcd_candidates)'
"#;

/// Returns the script for `bash`, `zsh` or `fish`.
pub fn script(shell: &str, topics: &[Topic]) -> String {
    let case = |topic: &Topic| {
        let subcommands = topic.subcommands.iter().map(|(name, _)| name.as_str());
        let words: Vec<&str> = subcommands.chain(topic.flags.iter().map(|flag| flag.long_name())).collect();
        match shell {
            "fish" => format!("    case '{} *'\n        printf '%s\\n' {}\n", topic.name, words.join(" ")),
            _ => format!("    '{} '*) candidates='{}' ;;\n", topic.name, words.join(" ")),
        }
    };
    let template = match shell {
        "bash" => BASH,
        "zsh" => ZSH,
        _ => FISH,
    };
    // The first matching case wins, so subcommands precede their parents.
    template.replace("CASES", &topics.iter().rev().map(case).collect::<String>())
}
