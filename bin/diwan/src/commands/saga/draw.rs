//! `diwan saga draw`.

use std::process::ExitCode;

use clap::Args;
use diwan_service_saga::draw;
use diwan_service_saga::lang::load_named;

#[derive(Args)]
pub(crate) struct DrawArguments {
    /// Saga definition in Seata's JSON or in the format of its designer
    file: String,
    /// Print an SVG image instead of text
    #[arg(long)]
    svg: bool,
}

pub(super) fn draw_definition(arguments: &DrawArguments) -> crate::Result<ExitCode> {
    let text = match super::read_definition(&arguments.file) {
        Ok(text) => text,
        Err(error) => {
            eprintln!("error: {error}");
            return Ok(ExitCode::from(2));
        }
    };

    let machine = load_named(Some(&arguments.file), &text)?;
    if arguments.svg {
        print!("{}", draw::svg(&machine))
    } else {
        print!("{}", draw::text(&machine))
    }
    Ok(ExitCode::SUCCESS)
}
