//! `diwan generate`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use diwan_wire_java::Generator;

#[derive(Args)]
pub(super) struct Generate {
    /// Jars with the interface and the classes that it uses
    #[arg(required = true, value_name = "JAR")]
    jars: Vec<PathBuf>,
    /// Full name of the Java interface
    #[arg(long, value_name = "NAME")]
    interface: String,
    /// Version of the service; 0.0.0 for a Dubbo service that has none
    #[arg(long, value_name = "VERSION", default_value = "1.0")]
    service_version: String,
}

impl super::RunCommand for Generate {
    const ABOUT: &'static str = "Write the Rust trait and types for a Java interface";

    fn run(self) -> crate::Result<ExitCode> {
        let mut generator = Generator::default();
        for path in &self.jars {
            let in_jar = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
            let jar = std::fs::read(path).map_err(|error| in_jar(&error))?;
            generator.add_jar(&jar).map_err(|error| in_jar(&error))?;
        }

        let generated = generator.generate(&self.interface, &self.service_version)?;
        print!("{}", generated.code);
        for warning in generated.warnings {
            eprintln!("warning: {warning}");
        }
        Ok(ExitCode::SUCCESS)
    }
}
