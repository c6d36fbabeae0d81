//! Completion scripts for bash, zsh and fish, generated from the command tables.
//!
//! Each script parses the words typed so far like [`super::table`]: a flag with a value consumes
//! the next word, other flags are skipped, and a command name descends one level. The script then
//! offers the commands of that level, its flags if the word starts with a dash, or file names. If
//! the program can complete flag values, pins and peers, the script gets them from
//! `PROGRAM completion values LINE`; see `cluster_repl::offers`.

use super::declare::accepting_empty;
use super::exit::Failure;
use super::table::{App, Argument, Command, Flag, Kind, Run};
use super::{help, man};

/// A wildcard that matches any word in a sequence of command and subcommand names.
const ANY: &str = "*";

/// The `completion` subcommand with which a script asks the program to complete a line.
const VALUES: &str = "values";

/// The shells for which completion scripts can be generated.
const SHELLS: [&str; 3] = ["bash", "zsh", "fish"];

/// Returns the declarations of the `completion` and `man` commands.
pub fn commands() -> [Command; 2] {
    let command = |name, args_usage, usage, description| Command {
        name,
        args_usage,
        usage,
        description,
        ..Command::default()
    };
    [
        // The line of `completion values` may be empty.
        accepting_empty(
            command(
                "completion",
                "bash|zsh|fish",
                "Print a completion script for a shell",
                "
Run the line for your shell. To keep the completion in new sessions, add the line
to ~/.bashrc, ~/.zshrc or config.fish.

$ source <(PROGRAM completion bash)
$ source <(PROGRAM completion zsh)
$ PROGRAM completion fish | source
",
            )
            .taking(&[Argument::Word(&SHELLS)]),
        ),
        command(
            "man",
            " ",
            "Print the manual page",
            "\nTo read it:\n\n$ PROGRAM man | man -l -\n",
        ),
    ]
}

/// Returns the line to complete if the program was started as `completion values LINE`.
pub fn line(run: &Run) -> Option<String> {
    match (&run.path[..], &run.args[..]) {
        (["completion"], [what, line]) if what == VALUES => {
            Some(line.to_string_lossy().into_owned())
        }
        _ => None,
    }
}

/// Returns the output of the `completion` or `man` command, or `None` for any other command.
/// `has_values` states whether the program supports `completion values`.
pub fn answer(app: &App, run: &Run, has_values: bool) -> Option<Result<String, Failure>> {
    match run.path[..] {
        ["completion"] => {
            let shell = run
                .args
                .first()
                .map(|shell| shell.to_string_lossy())
                .unwrap_or_default();
            let levels = if has_values {
                levels_with_values(app)
            } else {
                levels(app)
            };
            Some(script(&app.name, &levels, &shell))
        }
        ["man"] => Some(Ok(man::page(app))),
        _ => None,
    }
}

/// The completion candidates at one level of the command hierarchy.
pub struct Level {
    /// The command names that lead to this level, separated by spaces.
    path: String,
    /// The name and description of each subcommand.
    commands: Vec<(String, String)>,
    flags: Vec<FlagCandidate>,
    /// A shell command that prints user-defined names as further candidates, one per line. If it is
    /// set, any typed word is treated as such a name and leads to the next command level.
    lister: Option<String>,
    /// Whether the script asks the program for flag values and arguments. Otherwise it offers file
    /// names.
    has_values: bool,
}

impl Level {
    /// Returns the flags that take a value, separated by spaces.
    fn valued_flags(&self) -> String {
        let valued = self.flags.iter().filter(|flag| flag.takes_value);
        joined(valued.map(|flag| flag.name.as_str()))
    }

    /// Returns the assignment of the lister to the variable `more` of bash and zsh, or nothing.
    fn lister_assignment(&self) -> String {
        match &self.lister {
            Some(lister) => format!(" more={}", quoted(lister)),
            None => String::new(),
        }
    }
}

/// One name of a flag.
struct FlagCandidate {
    /// The name with its dashes.
    name: String,
    usage: String,
    takes_value: bool,
}

/// Returns the completion candidates for each command level of a program that supports
/// `completion values`.
pub fn levels_with_values(app: &App) -> Vec<Level> {
    levels(app)
        .into_iter()
        .map(|level| Level {
            has_values: true,
            ..level
        })
        .collect()
}

/// Returns the completion candidates for each level of a program's command hierarchy.
pub fn levels(app: &App) -> Vec<Level> {
    let mut levels = Vec::new();
    walk("", &app.commands, &help::global_flags(app), &mut levels);
    levels
}

/// Returns the completion candidates for each command level of a program whose first argument is a
/// user-defined name. The shell command `lister` prints the existing names, and `named` declares
/// the commands that follow a name.
pub fn levels_of_named(app: &App, named: &App, lister: &str) -> Vec<Level> {
    let mut levels = levels(app);
    if let Some(first) = levels.first_mut() {
        first.lister = Some(lister.to_owned());
    }
    walk(ANY, &named.commands, &named.flags, &mut levels);
    levels
}

/// Returns the names of the visible flags, and `--help`.
fn flag_candidates(flags: &[Flag]) -> Vec<FlagCandidate> {
    let mut candidates = Vec::new();
    for flag in flags.iter().filter(|flag| !flag.hidden) {
        let usage = flag.usage.replace('`', "").replace('\n', " ");
        for name in &flag.names {
            let dashes = if name.len() == 1 { "-" } else { "--" };
            candidates.push(FlagCandidate {
                name: format!("{dashes}{name}"),
                usage: usage.clone(),
                takes_value: flag.kind != Kind::Bool,
            });
        }
    }

    if !flags.iter().any(|flag| flag.name() == "help") {
        candidates.push(FlagCandidate {
            name: "--help".to_owned(),
            usage: "show help".to_owned(),
            takes_value: false,
        });
    }
    candidates
}

/// Appends the level at `path`, and all levels below it, to `levels`.
fn walk(path: &str, commands: &[Command], flags: &[Flag], levels: &mut Vec<Level>) {
    let shown: Vec<&Command> = commands.iter().filter(|command| !command.hidden).collect();
    levels.push(Level {
        path: path.to_owned(),
        commands: shown
            .iter()
            .map(|command| (command.name.to_owned(), command.usage.to_owned()))
            .collect(),
        flags: flag_candidates(flags),
        lister: None,
        has_values: false,
    });

    for command in shown {
        let below = if path.is_empty() {
            command.name.to_owned()
        } else {
            format!("{path} {}", command.name)
        };
        walk(&below, &command.commands, &command.flags, levels);
    }
}

/// Generates the completion script for `shell`.
pub fn script(program: &str, levels: &[Level], shell: &str) -> Result<String, Failure> {
    match shell {
        "bash" => Ok(bash(program, levels)),
        "zsh" => Ok(zsh(program, levels)),
        "fish" => Ok(fish(program, levels)),
        other => Err(Failure::new(
            "printing completions",
            format!("the shell must be bash, zsh or fish, not {other:?}"),
        )),
    }
}

/// Wraps text in single quotes for a POSIX shell.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "'\\''"))
}

fn function(program: &str) -> String {
    format!("_{}", program.replace('-', "_"))
}

fn joined<'a>(words: impl Iterator<Item = &'a str>) -> String {
    words.collect::<Vec<_>>().join(" ")
}

fn bash(program: &str, levels: &[Level]) -> String {
    let name = function(program);

    let mut cases = String::new();
    for level in levels {
        let commands = joined(level.commands.iter().map(|(name, _)| name.as_str()));
        let flags = joined(level.flags.iter().map(|flag| flag.name.as_str()));
        let valued = level.valued_flags();
        let more = level.lister_assignment();
        cases.push_str(&format!(
            "        {}) commands={} flags={} valued={}{more} ;;\n",
            quoted(&level.path),
            quoted(&commands),
            quoted(&flags),
            quoted(&format!(" {valued} "))
        ));
    }

    let values = if levels.iter().any(|level| level.has_values) {
        format!(
            r#"    local line=${{COMP_LINE:0:COMP_POINT}} found word start=
    found=$("${{COMP_WORDS[0]/#\~/$HOME}}" completion {VALUES} "$line" 2>/dev/null) || {{
        compopt -o default
        return
    }}
    [[ $cur == "=" ]] && cur=
    # bash takes name=value for several words and completes the last one
    line=${{line##* }}
    [[ $line == *"$cur" ]] && start=${{line%"$cur"}}
    while IFS=$'\t' read -r word _; do
        word=${{word#"$start"}}
        [[ -n $word && $word == "$cur"* ]] && COMPREPLY+=("$word")
    done <<<"$found""#
        )
    } else {
        "    compopt -o default".to_owned()
    };

    format!(
        r#"# bash completion for {program}
{name}_at() {{
    commands= flags= valued= more=
    case "$1" in
{cases}    esac
}}
{name}_values() {{
{values}
}}
{name}() {{
    local cur=${{COMP_WORDS[COMP_CWORD]}} at= skip= i word commands flags valued more
    {name}_at ""
    for ((i = 1; i < COMP_CWORD; i++)); do
        word=${{COMP_WORDS[i]}}
        if [[ $word == "=" ]]; then
            skip=1
        elif [[ -n $skip ]]; then
            skip=
        elif [[ $valued == *" $word "* ]]; then
            skip=1
        elif [[ $word != -* && -n $more ]]; then
            at='*'
            {name}_at "$at"
        elif [[ " $commands " == *" $word "* ]]; then
            at="${{at:+$at }}$word"
            {name}_at "$at"
        fi
    done
    COMPREPLY=()
    if [[ -n $skip ]]; then
        {name}_values
    elif [[ $cur == -* ]]; then
        COMPREPLY=($(compgen -W "$flags" -- "$cur"))
    elif [[ -n $more ]]; then
        # compgen -W would expand the names, and run the commands in them
        while IFS= read -r word; do
            printf -v word %q "$word"
            [[ $word == "$cur"* ]] && COMPREPLY+=("$word")
        done < <(eval "$more")
    elif [[ -n $commands ]]; then
        COMPREPLY=($(compgen -W "$commands" -- "$cur"))
    else
        {name}_values
    fi
}}
complete -F {name} {program}
"#
    )
}

fn zsh(program: &str, levels: &[Level]) -> String {
    let name = function(program);
    let described = |name: &str, usage: &str| quoted(&format!("{name}:{usage}"));
    let mut cases = String::new();
    for level in levels {
        let commands: Vec<String> = level
            .commands
            .iter()
            .map(|(name, usage)| described(name, usage))
            .collect();
        let flags: Vec<String> = level
            .flags
            .iter()
            .map(|flag| described(&flag.name, &flag.usage))
            .collect();
        let valued = level.valued_flags();
        let more = level.lister_assignment();

        cases.push_str(&format!(
            "        ({}) commands=({}) flags=({}) valued=({valued}){more} ;;\n",
            quoted(&level.path),
            commands.join(" "),
            flags.join(" ")
        ));
    }

    let values = if levels.iter().any(|level| level.has_values) {
        format!(
            r#"    local line="${{(j: :)words[1,CURRENT-1]}} $PREFIX" text
    local -a found
    [[ $PREFIX == -*=* ]] && compset -P '*='
    text=$("${{words[1]/#\~/$HOME}}" completion {VALUES} "$line" 2>/dev/null) || {{ _files; return }}
    found=("${{(@f)text//:/\\:}}")
    found=("${{(@)found/$'\t'/:}}")
    [[ -n $text ]] && _describe value found"#
        )
    } else {
        "    _files".to_owned()
    };

    format!(
        r#"#compdef {program}
{name}_at() {{
    commands=() flags=() valued=() more=
    case "$1" in
{cases}    esac
}}
{name}_values() {{
{values}
}}
{name}() {{
    local -a commands flags valued names
    local at= skip= i word more
    {name}_at ""
    for ((i = 2; i < CURRENT; i++)); do
        word=${{words[i]}}
        names=(${{commands%%:*}})
        if [[ -n $skip ]]; then
            skip=
        elif ((${{valued[(Ie)$word]}})); then
            skip=1
        elif [[ $word != -* && -n $more ]]; then
            at='*'
            {name}_at "$at"
        elif ((${{names[(Ie)$word]}})); then
            at="${{at:+$at }}$word"
            {name}_at "$at"
        fi
    done
    if [[ -n $skip || ${{words[CURRENT]}} == -*=* ]]; then
        {name}_values
    elif [[ ${{words[CURRENT]}} == -* ]]; then
        _describe -o option flags
    elif [[ -n $more ]]; then
        names=(${{(f)"$(eval "$more")"}})
        compadd -a names
    elif (($#commands)); then
        _describe command commands
    else
        {name}_values
    fi
}}
if [[ ${{funcstack[1]//-/_}} == {name} ]]; then
    {name} "$@"
else
    (($+functions[compdef])) || {{ autoload -Uz compinit; compinit -i; }}
    compdef {name} {program}
fi
"#
    )
}

fn fish(program: &str, levels: &[Level]) -> String {
    let name = format!("_{}", function(program));
    let mut valued: Vec<&str> = Vec::new();
    let mut lines = String::new();
    for level in levels {
        let at = format!(
            "complete -c {program} -n \"{name}_at {}\"",
            quoted(&level.path)
        );
        for (command, usage) in &level.commands {
            lines.push_str(&format!("{at} -f -a {command} -d {}\n", quoted(usage)));
        }
        if level.has_values && level.commands.is_empty() {
            lines.push_str(&format!("{at} -f -a '({name}_values)'\n"));
        }
        if let Some(lister) = &level.lister {
            lines.push_str(&format!("{at} -f -a {}\n", quoted(&format!("({lister})"))));
        }

        for flag in &level.flags {
            let (kind, word) = match flag.name.strip_prefix("--") {
                Some(long) => ("-l", long),
                None => ("-s", flag.name.trim_start_matches('-')),
            };
            let value = if !flag.takes_value {
                String::new()
            } else if level.has_values {
                format!(" -r -f -a '({name}_values)'")
            } else {
                " -r".to_owned()
            };

            lines.push_str(&format!(
                "{at} {kind} {word}{value} -d {}\n",
                quoted(&flag.usage)
            ));

            if flag.takes_value && !valued.contains(&flag.name.as_str()) {
                valued.push(&flag.name);
            }
        }
    }

    let paths: Vec<String> = levels.iter().map(|level| quoted(&level.path)).collect();
    let values = if levels.iter().any(|level| level.has_values) {
        format!(
            r"function {name}_values
    set -l tokens (commandline -opc)
    set -l found ($tokens[1] completion {VALUES} (commandline -cp | string collect) 2>/dev/null)
    or begin
        __fish_complete_path (commandline -ct)
        return
    end
    string join \n -- $found
end
"
        )
    } else {
        String::new()
    };

    let is_named = levels.iter().any(|level| level.lister.is_some());
    let first = if is_named {
        "test -z \"$at\"; and set word '*'"
    } else {
        "true"
    };

    format!(
        r#"# fish completion for {program}
function {name}_at
    set -l at
    set -l skip 0
    set -l tokens (commandline -opc)
    for word in $tokens[2..-1]
        if test $skip -eq 1
            set skip 0
        else if contains -- $word {}
            set skip 1
        else if not string match -q -- '-*' $word
            {first}
            set -l next (string trim "$at $word")
            contains -- $next {}; and set at $next
        end
    end
    test "$at" = "$argv[1]"
end
{values}{lines}"#,
        valued.join(" "),
        paths.join(" ")
    )
}

#[cfg(test)]
mod tests {
    use std::process::Command as Process;

    use cluster_types::testing::skip;

    use super::*;

    fn app() -> App {
        App {
            name: "prog".to_owned(),
            flags: vec![
                Flag::string("host, l", "where it's", "x"),
                Flag::bool("debug, d", "talk"),
            ],
            commands: vec![
                Command {
                    name: "pin",
                    usage: "pins",
                    commands: vec![
                        Command {
                            name: "add",
                            usage: "adds",
                            flags: vec![
                                Flag::string("name, n", "a `NAME`", ""),
                                Flag::bool("wait", "waits"),
                            ],
                            ..Command::default()
                        },
                        Command {
                            name: "ls",
                            usage: "lists",
                            ..Command::default()
                        },
                    ],
                    ..Command::default()
                },
                Command {
                    name: "secret",
                    usage: "is hidden",
                    hidden: true,
                    ..Command::default()
                },
                Command {
                    name: "id",
                    usage: "who",
                    ..Command::default()
                },
            ],
            ..App::default()
        }
    }

    /// Returns the completions that bash offers for the last of `words`, or `None` if bash is not
    /// installed.
    fn candidates(script: &str, function: &str, words: &[&str]) -> Option<String> {
        let line: Vec<String> = words.iter().map(|word| quoted(word)).collect();
        let ask = format!(
            "{script}\ncompopt() {{ echo FILES; }}\nCOMP_WORDS=({}) COMP_CWORD={}\n{function}\nprintf '%s\\n' \"${{COMPREPLY[@]}}\"",
            line.join(" "),
            words.len() - 1
        );
        let Ok(output) = Process::new("bash").args(["-c", &ask]).output() else {
            skip("there is no bash");
            return None;
        };
        assert!(
            output.stderr.is_empty(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Some(
            String::from_utf8(output.stdout)
                .unwrap()
                .split_whitespace()
                .collect::<Vec<_>>()
                .join(" "),
        )
    }

    #[test]
    fn bash_completes_commands_and_flags() {
        let script = script("prog", &levels(&app()), "bash").unwrap();
        for (words, expected) in [
            (&["prog", ""][..], "pin id"),
            (&["prog", "-l", "pin", ""], "pin id"),
            (&["prog", "--host", "="], "FILES"),
            (&["prog", "--host", "=", "x", "pin", ""], "add ls"),
            (&["prog", "-d", "pin", "a"], "add"),
            (&["prog", "pin", "add", "--"], "--name --wait --help"),
            (&["prog", "pin", "add", "--name", ""], "FILES"),
            (&["prog", "pin", "ls", ""], "FILES"),
        ] {
            let Some(candidates) = candidates(&script, "_prog", words) else {
                return;
            };
            assert_eq!(candidates, expected, "{words:?}");
        }
    }

    #[test]
    fn bash_asks_the_program_for_values() {
        let script = script("prog", &levels_with_values(&app()), "bash").unwrap();
        // The fake program echoes the line that it is asked to complete. Its description contains a
        // command substitution, which the script must not execute.
        let prog = r#"prog() { [[ $3 != *files* ]] && printf '%s\t$(echo run)\nother\n' "Q:$3" "x=Qed"; }"#;
        for (words, expected) in [
            (&["prog", "pin", "ls", "Q"][..], "Q:prog pin ls Q"),
            (
                &["prog", "pin", "add", "--name", "Q"],
                "Q:prog pin add --name Q",
            ),
            (
                &["prog", "pin", "add", "--name", "=", "Q"],
                "Q:prog pin add --name=Q",
            ),
            (
                &["prog", "pin", "ls", "x", "=", "Q"],
                "Q:prog pin ls x=Q Qed",
            ),
            (
                &["prog", "pin", "ls", "x", "="],
                "Q:prog pin ls x= other Qed other",
            ),
            (&["prog", "pin", "ls", "files"], "FILES"),
            (&["prog", "pin", "add", "--w"], "--wait"),
        ] {
            let line = words.join(" ").replace(" = ", "=").replace(" =", "=");
            let script = format!(
                "{script}\n{prog}\nCOMP_LINE='{line}' COMP_POINT={}",
                line.len()
            );
            let Some(candidates) = candidates(&script, "_prog", words) else {
                return;
            };
            assert_eq!(candidates, expected, "{words:?}");
        }
    }

    #[test]
    fn bash_completes_user_defined_names() {
        let levels = levels_of_named(
            &App {
                commands: Vec::new(),
                ..app()
            },
            &app(),
            "printf 'one\\ntwo\\n'",
        );
        let script = script("prog", &levels, "bash").unwrap();
        for (words, expected) in [
            (&["prog", "t"][..], "two"),
            (&["prog", "new", ""], "pin id"),
            (&["prog", "new", "pin", "add", "--n"], "--name"),
        ] {
            let Some(candidates) = candidates(&script, "_prog", words) else {
                return;
            };
            assert_eq!(candidates, expected, "{words:?}");
        }
    }

    #[test]
    fn zsh_and_fish_scripts_have_valid_syntax() {
        for (shell, args) in [("zsh", ["-n"]), ("fish", ["-n"])] {
            let script = script("prog", &levels_with_values(&app()), shell).unwrap();
            assert!(
                script.contains("'where it'\\''s'") || script.contains("'--host:where it'\\''s'"),
                "{script}"
            );
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(file.path(), &script).unwrap();
            match Process::new(shell).args(args).arg(file.path()).output() {
                Ok(output) => assert!(
                    output.status.success(),
                    "{}",
                    String::from_utf8_lossy(&output.stderr)
                ),
                Err(_) => skip(format_args!("there is no {shell}")),
            }
        }
        let failure = script("prog", &levels(&app()), "csh").unwrap_err();
        assert_eq!(
            failure.line,
            "error printing completions: the shell must be bash, zsh or fish, not \"csh\""
        );
    }

    #[test]
    fn bash_quotes_user_defined_names_without_executing_them() {
        let lister = "echo 'a$(echo${IFS}ran>&2);b'";
        let levels = levels_of_named(
            &App {
                commands: Vec::new(),
                ..app()
            },
            &app(),
            lister,
        );
        let Some(candidates) = candidates(
            &script("prog", &levels, "bash").unwrap(),
            "_prog",
            &["prog", "a"],
        ) else {
            return;
        };
        assert_eq!(candidates, r"a\$\(echo\$\{IFS\}ran\>\&2\)\;b");
    }
}
