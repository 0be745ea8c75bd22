//! Checks that the help is complete, and that the commands in it and in the docs are valid.

use std::path::Path;

use clap::Command;
use clap::error::ErrorKind;

use super::command_line;

fn visit_commands(command: &Command, path: &str, check: &mut impl FnMut(&Command, &str)) {
    check(command, path);
    let visible = command
        .get_subcommands()
        .filter(|subcommand| !subcommand.is_hide_set());
    for child in visible.filter(|subcommand| subcommand.get_name() != "help") {
        visit_commands(child, &format!("{path} {}", child.get_name()), check);
    }
}

/// Parses each shell line of `text` that runs `diwan`, and returns their number.
fn parse_examples(text: &str, source: &str) -> usize {
    let text = text.replace("\\\n", " ");
    let lines = text.lines().filter_map(shlex::split).filter_map(|words| {
        let start = words.iter().position(|word| word == "diwan")?;
        let is_command = start == 0 || words[start - 1] == "|" || words[start - 1].contains('=');
        let is_operator = |word: &str| matches!(word, "|" | "<" | ">" | "&" | "&&" | "2>&1");
        let command = words[start..].iter().take_while(|word| !is_operator(word));
        is_command.then(|| Vec::from_iter(command.cloned()))
    });

    let parsed = lines.map(|words| match command_line().try_get_matches_from(&words) {
        Err(error) if error.kind() != ErrorKind::DisplayHelp => {
            panic!("{source}: {words:?}: {error}")
        }
        _ => 1,
    });
    parsed.sum()
}

#[test]
fn every_command_and_argument_is_described_and_the_examples_parse() {
    let mut root = command_line();
    root.build();
    visit_commands(&root, "diwan", &mut |command, path| {
        assert!(command.get_about().is_some(), "{path}");
        for argument in command
            .get_arguments()
            .filter(|candidate| !candidate.is_hide_set())
        {
            assert!(argument.get_help().is_some(), "{path} {argument}");
        }

        // clap copies the value of a global option to a parent's option with the same ID.
        for local_argument in command
            .get_arguments()
            .filter(|candidate| !candidate.is_global_set())
        {
            let mut child_arguments = command.get_subcommands().flat_map(Command::get_arguments);
            let is_clash = child_arguments.any(|candidate| {
                candidate.is_global_set() && candidate.get_id() == local_argument.get_id()
            });
            assert!(!is_clash, "{path} {local_argument}");
        }

        let help = command.get_after_help().map(ToString::to_string);
        let examples = parse_examples(&help.unwrap_or_default(), path);
        assert!(examples > 0 || path.matches(' ').count() > 1, "{path}");
    });
}

#[test]
fn the_commands_in_the_docs_parse() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let list = |directory: &Path| directory.read_dir().unwrap().map(|it| it.unwrap().path());
    let sections = list(&root.join("docs")).filter(|path| path.is_dir());
    let files = sections.flat_map(|path| list(&path)).chain(list(&root));

    let mut count = 0;
    for file in files.filter(|file| file.extension().is_some_and(|it| it == "md")) {
        let text = std::fs::read_to_string(&file).unwrap();
        for block in text.split("```").filter_map(|it| it.strip_prefix("sh\n")) {
            count += parse_examples(block, &file.display().to_string());
        }
    }
    assert!(count > 100, "{count}");
}
