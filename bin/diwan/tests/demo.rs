//! Tests of the output of `diwan demo`.

use std::process::Command;

use diwan_testkit::decode_output;

/// `script` provides the terminal. On a terminal, a node normally prints the list of its ports.
#[test]
#[ignore = "needs script(1)"]
fn a_terminal_shows_a_short_summary_and_details_only_on_request() {
    let root = tempfile::tempdir().unwrap();
    let transfers =
        "id,from,to,amount,currency,memo\nT1,A0001,A0700,5.00,CNY,\nT2,A0001,A0700,five,CNY,\n";
    std::fs::write(root.path().join("transfers.csv"), transfers).unwrap();
    let demo = |options: &str| {
        let diwan = env!("CARGO_BIN_EXE_diwan");
        let command_line = format!("{diwan} demo --file transfers.csv {options}");
        let mut terminal = Command::new("script");
        terminal.args(["-qec", &command_line, "/dev/null"]);
        let (code, out, _) = decode_output(terminal.current_dir(root.path()).output().unwrap());
        assert_eq!(code, 0, "{out}");
        out
    };

    let short = demo("--data short");
    for text in ["[3/3]", "line 3: amount", "No money was lost", "Try next"] {
        assert!(short.contains(text), "{text}: {short}");
    }
    assert!(
        !short.contains("127.0.0.1") && !short.contains("latency"),
        "{short}"
    );

    let verbose = demo("--data verbose --verbose");
    assert!(
        verbose.contains("127.0.0.1") && verbose.contains("latency"),
        "{verbose}"
    );
}
