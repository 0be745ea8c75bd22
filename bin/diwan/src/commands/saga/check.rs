//! `diwan saga check`.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use diwan_core_terminal::format_count;
use diwan_service_saga::check::{Finding, Severity, Source, advice, check_with};
use diwan_service_saga::failure::Superclasses;
use serde_json::{Value, json};

#[derive(Args)]
pub(crate) struct CheckArguments {
    /// Saga definitions in Seata's JSON or in the format of its designer
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
    /// Treat warnings as errors, also for definitions that move no money; advice stays a warning
    #[arg(long)]
    strict: bool,
    /// The node's saga.types_file, which has the superclasses of the application's exceptions
    #[arg(long, value_name = "FILE")]
    types: Option<PathBuf>,
    /// Print the findings as JSON
    #[arg(long)]
    json: bool,
}

/// Checks the definition files and prints the findings. Exits with 1 if there is an error among
/// them, and with 2 if a file cannot be read.
pub(super) fn check_definitions(arguments: &CheckArguments) -> crate::Result<ExitCode> {
    let mut contents = Vec::new();
    for file in &arguments.files {
        match super::read_definition(file) {
            Ok(text) => contents.push(text),
            Err(error) => {
                eprintln!("error: {error}");
                return Ok(ExitCode::from(2));
            }
        }
    }

    let types = arguments
        .types
        .as_deref()
        .map(diwan_app_generic::read_types);
    let superclasses = match types.transpose() {
        Ok(types) => Superclasses::new(types.unwrap_or_default().superclasses()),
        Err(error) => {
            eprintln!("error: {error}");
            return Ok(ExitCode::from(2));
        }
    };

    let files = arguments.files.iter().zip(&contents);
    let sources: Vec<Source<'_>> = files.map(|(file, text)| Source { file, text }).collect();
    let mut findings = check_with(&sources, arguments.strict, &superclasses);
    findings.extend(advice(&sources, &superclasses));

    if arguments.json {
        println!(
            "{}",
            serde_json::to_string_pretty(&findings_to_json(&findings))?
        )
    } else {
        print!("{}", format_findings(&findings, sources.len()))
    }
    Ok(match count_findings(&findings, Severity::Error) {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    })
}

fn count_findings(findings: &[Finding], severity: Severity) -> usize {
    findings
        .iter()
        .filter(|finding| finding.severity == severity)
        .count()
}

fn findings_to_json(findings: &[Finding]) -> Value {
    let to_json = |finding: &Finding| {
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
        "errors": count_findings(findings, Severity::Error),
        "warnings": count_findings(findings, Severity::Warning),
        "findings": findings.iter().map(to_json).collect::<Vec<Value>>(),
    })
}

fn format_findings(findings: &[Finding], files: usize) -> String {
    let mut out = String::new();
    for finding in findings {
        let _ = writeln!(out, "{finding}");
    }
    let errors = format_count(count_findings(findings, Severity::Error), "error");
    let warnings = format_count(count_findings(findings, Severity::Warning), "warning");
    let _ = writeln!(out, "{}: {errors}, {warnings}", format_count(files, "file"));
    out
}

#[cfg(test)]
mod tests {
    use diwan_service_saga::check::check;

    use super::*;

    const MONEY_LOSING_SAGA: &str = r#"{"Name": "m", "StartState": "Debit", "RecoverStrategy": "Forward", "States": {
        "Debit": {"Type": "ServiceTask", "ServiceName": "bank", "ServiceMethod": "debit", "IsForUpdate": true,
            "Extensions": {"effect": "debit"}, "Next": "Succeed"},
        "Succeed": {"Type": "Succeed"}}}"#;

    #[test]
    fn findings_are_printed_as_text_and_as_json() {
        let findings = check(
            &[Source {
                file: "m.json",
                text: MONEY_LOSING_SAGA,
            }],
            false,
        );
        assert_eq!(
            format_findings(&findings, 1),
            "m.json:2:18: /States/Debit: error[debit-lost]: the saga reaches its last state, and `Debit` may have debited money that is \
             neither credited nor refunded\n    Debit > Succeed\n1 file: 1 error, 0 warnings\n"
        );

        let report = findings_to_json(&findings);
        assert_eq!(report["errors"], 1);
        let finding = &report["findings"][0];
        assert_eq!(
            (&finding["rule"], &finding["line"]),
            (&json!("debit-lost"), &json!(2))
        );
        assert_eq!(finding["path"], json!(["Debit", "Succeed"]));
    }
}
