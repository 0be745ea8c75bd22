//! `diwan saga types`.

use std::process::ExitCode;

use clap::Args;

use diwan_java::Types;

pub(super) const HELP: &str = "\
A machine says what a step takes as JSON. What its fields are in Java, money or a double, an enum or a text, the classes say: this reads them
from the application's jar, and from the jars within it. A node reads the file when it starts (saga.types_file), `diwan call` with --types.

Examples:
  diwan saga types app.jar > types.json
  diwan saga types app.jar facade.jar --package com.shop. > types.json
  diwan call bolt://127.0.0.1:12200 com.x.Shop:1.0 order '[{\"id\": 7, \"amount\": 9.90}]' --types types.json

Exit codes: 0 read, 1 a jar is broken, 2 command line or a file that cannot be read.";

#[derive(Args)]
pub(crate) struct TypesArguments {
    /// The application's jar, and others that have its services' classes
    #[arg(required = true, value_name = "JAR")]
    jars: Vec<String>,
    /// Only classes whose names begin so; may be repeated
    #[arg(long, value_name = "PREFIX")]
    package: Vec<String>,
}

pub(super) fn run(arguments: &TypesArguments) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let mut types = Types::default();
    for path in &arguments.jars {
        let jar = match std::fs::read(path) {
            Ok(jar) => jar,
            Err(error) => {
                eprintln!("error: {path}: {error}");
                return Ok(ExitCode::from(2));
            }
        };
        types
            .add_jar(&jar, &arguments.package)
            .map_err(|error| format!("{path}: {error}"))?;
    }
    if types.class_count() == 0 {
        return Err("no such class is in these jars".into());
    }
    println!("{}", serde_json::to_string_pretty(&types)?);
    Ok(ExitCode::SUCCESS)
}
