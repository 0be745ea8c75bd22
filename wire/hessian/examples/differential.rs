//! Differential testing against other Hessian implementations. Values are exchanged on stdin and
//! stdout as frames with a big-endian `u32` length prefix.
//!
//! - `reencode DIALECT` decodes and re-encodes each body. An invalid body yields an empty frame of
//!   length 0xffffffff.
//! - `describe DIALECT` prints one line of canonical text per body.
//! - `generate DIALECT SEED COUNT` writes random values, or their descriptions with `--describe`.
//!   `--readable` generates only values that Java and JavaScript decode without loss.

use std::env;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};

use diwan_wire_hessian::testing::{generate, generate_readable};
use diwan_wire_hessian::{Decoder, Dialect, Encode, Encoder, Error, Limits, Value};

/// Re-encodes, describes or generates Hessian values, for comparison with other implementations.
fn main() -> io::Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();

    let mut out = BufWriter::new(io::stdout().lock());
    match arguments[..] {
        ["reencode", dialect] => {
            for_each_input_frame(|body| reencode_body(parse_dialect(dialect), body, &mut out))?
        }
        ["describe", dialect] => {
            for_each_input_frame(|body| match decode_values(parse_dialect(dialect), body) {
                Ok(values) => writeln!(out, "{}", describe_values(&values)),
                Err(error) => writeln!(out, "error: {error}"),
            })?
        }
        ["generate", dialect, seed, count, ref rest @ ..] => {
            let parse_number = |text: &str| text.parse::<u64>().map_err(io::Error::other);
            let seed = parse_number(seed)?;
            let count = parse_number(count)?;

            for index in 0..count {
                let seed = seed.wrapping_add(index);
                let readable = rest.contains(&"--readable");
                let value = if readable {
                    generate_readable(seed)
                } else {
                    generate(seed)
                };

                if rest.contains(&"--describe") {
                    writeln!(out, "{}", value.describe())?
                } else {
                    write_frame(&mut out, &encode_values(parse_dialect(dialect), &[value]))?
                }
            }
        }
        _ => {
            eprintln!("usage: differential reencode|describe draft|final < frames");
            eprintln!(
                "       differential generate draft|final SEED COUNT [--describe] [--readable]"
            );
            std::process::exit(2);
        }
    }

    out.flush()
}

fn parse_dialect(dialect: &str) -> Dialect {
    match dialect {
        "draft" => Dialect::Draft,
        "final" => Dialect::Final,
        other => {
            eprintln!("unknown dialect {other}; expected draft or final");
            std::process::exit(2);
        }
    }
}

/// Decodes all values of a body.
fn decode_values(dialect: Dialect, body: &[u8]) -> Result<Vec<Value<'static>>, Error> {
    let mut d = Decoder::with(body, Some(dialect), Limits::default());
    let mut count = 0;
    while !d.is_empty() {
        d.skip()?;
        count += 1;
    }
    let mut d = Decoder::with(body, Some(dialect), Limits::default());
    Ok(d.values(count)?
        .into_iter()
        .map(Value::into_owned)
        .collect())
}

fn encode_values(dialect: Dialect, values: &[Value<'_>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut e = Encoder::new(dialect, &mut bytes);
    values.iter().for_each(|value| value.encode(&mut e));
    bytes
}

fn describe_values(values: &[Value<'_>]) -> String {
    values
        .iter()
        .map(Value::describe)
        .collect::<Vec<_>>()
        .join(" ")
}

fn reencode_body(dialect: Dialect, body: &[u8], out: &mut impl Write) -> io::Result<()> {
    match decode_values(dialect, body) {
        Ok(values) => write_frame(out, &encode_values(dialect, &values)),
        Err(error) => {
            eprintln!("{error}");
            out.write_all(&u32::MAX.to_be_bytes())
        }
    }
}

fn write_frame(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
    out.write_all(&length.to_be_bytes())?;
    out.write_all(bytes)
}

/// Calls `on_frame` with every frame of stdin.
fn for_each_input_frame(mut on_frame: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
    let mut input = BufReader::new(io::stdin().lock());
    while !input.fill_buf()?.is_empty() {
        let mut length = [0; 4];
        input.read_exact(&mut length)?;

        let mut body = Vec::new();
        let length = u64::from(u32::from_be_bytes(length));
        input.by_ref().take(length).read_to_end(&mut body)?;
        if (body.len() as u64) < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        on_frame(&body)?;
    }
    Ok(())
}
