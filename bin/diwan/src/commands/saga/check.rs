//! `diwan saga check`.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use diwan_saga::check::{Finding, Severity, Source, check_with};
use diwan_saga::failure::Superclasses;
use diwan_terminal::plural;
use serde_json::{Value, json};

#[derive(Args)]
pub(crate) struct CheckArguments {
    /// Saga definitions in Seata's JSON or in the format of its designer
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
    /// Treat warnings as errors, also for definitions that move no money
    #[arg(long)]
    strict: bool,
    /// The node's saga.types_file, which has the superclasses of the application's exceptions
    #[arg(long, value_name = "FILE")]
    types: Option<PathBuf>,
    /// Print the findings as JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(arguments: &CheckArguments) -> crate::Result<ExitCode> {
    let mut contents = Vec::new();
    for file in &arguments.files {
        match super::read(file) {
            Ok(text) => contents.push(text),
            Err(error) => {
                eprintln!("error: {error}");
                return Ok(ExitCode::from(2));
            }
        }
    }
    let types = arguments.types.as_deref().map(diwan_generic::read_types);
    let superclasses = match types.transpose() {
        Ok(types) => Superclasses::new(types.unwrap_or_default().superclasses()),
        Err(error) => {
            eprintln!("error: {error}");
            return Ok(ExitCode::from(2));
        }
    };

    let files = arguments.files.iter().zip(&contents);
    let sources: Vec<Source<'_>> = files.map(|(file, text)| Source { file, text }).collect();
    let findings = check_with(&sources, arguments.strict, &superclasses);
    if arguments.json {
        println!("{}", serde_json::to_string_pretty(&report(&findings))?)
    } else {
        print!("{}", text(&findings, sources.len()))
    }
    Ok(match count(&findings, Severity::Error) {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    })
}

fn count(findings: &[Finding], severity: Severity) -> usize {
    findings
        .iter()
        .filter(|finding| finding.severity == severity)
        .count()
}

fn report(findings: &[Finding]) -> Value {
    let one = |finding: &Finding| {
        json!({
            "severity": finding.severity,
            "rule": finding.rule,
            "machine": finding.machine,
            "file": finding.place.file,
            "line": finding.place.line.map(|(line, _)| line),
            "column": finding.place.line.map(|(_, column)| column),
            "at": finding.place.path.to_string(),
            "message": finding.message,
            "path": finding.path,
        })
    };
    json!({
        "errors": count(findings, Severity::Error),
        "warnings": count(findings, Severity::Warning),
        "findings": findings.iter().map(one).collect::<Vec<Value>>(),
    })
}

fn text(findings: &[Finding], files: usize) -> String {
    let mut out = String::new();
    for finding in findings {
        let _ = writeln!(out, "{finding}");
    }
    let errors = plural(count(findings, Severity::Error), "error");
    let warnings = plural(count(findings, Severity::Warning), "warning");
    let _ = writeln!(out, "{}: {errors}, {warnings}", plural(files, "file"));
    out
}

#[cfg(test)]
mod tests {
    use diwan_saga::check::check;

    use super::*;

    const LOSES: &str = r#"{"Name": "m", "StartState": "Debit", "RecoverStrategy": "Forward", "States": {
        "Debit": {"Type": "ServiceTask", "ServiceName": "bank", "ServiceMethod": "debit", "IsForUpdate": true,
            "Extensions": {"effect": "debit"}, "Next": "Succeed"},
        "Succeed": {"Type": "Succeed"}}}"#;

    #[test]
    fn findings_are_printed_as_text_and_as_json() {
        let findings = check(
            &[Source {
                file: "m.json",
                text: LOSES,
            }],
            false,
        );
        assert_eq!(
            text(&findings, 1),
            "m.json:2:18: /States/Debit: error[debit-lost]: the saga reaches its last state, and `Debit` may have debited money that is \
             neither credited nor refunded\n    Debit > Succeed\n1 file: 1 error, 0 warnings\n"
        );
        let report = report(&findings);
        assert_eq!(report["errors"], 1);
        let one = &report["findings"][0];
        assert_eq!(
            (&one["rule"], &one["line"]),
            (&json!("debit-lost"), &json!(2))
        );
        assert_eq!(one["path"], json!(["Debit", "Succeed"]));
    }
}
