//! `diwan saga types`.

use std::process::ExitCode;

use clap::Args;

use diwan_wire_java::Types;

#[derive(Args)]
pub(crate) struct TypesArguments {
    /// Jar of the application, and other jars with classes that its services use
    #[arg(required = true, value_name = "JAR")]
    jars: Vec<String>,
    /// Include only classes whose name starts with this prefix; may be repeated
    #[arg(long, value_name = "PREFIX")]
    package: Vec<String>,
}

pub(super) fn extract_types(arguments: &TypesArguments) -> crate::Result<ExitCode> {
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
        return Err("the jars contain no matching class; check --package".into());
    }
    println!("{}", serde_json::to_string_pretty(&types)?);
    Ok(ExitCode::SUCCESS)
}
