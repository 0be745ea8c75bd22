//! Values encoded by Java, as lines of a name and hex bytes. `golden/Golden.java` generates them.

use diwan_wire_hessian::Dialect;

/// The corpus file of each dialect.
pub(crate) const FILES: [(Dialect, &str); 2] = [
    (Dialect::Draft, include_str!("../golden/hessian-3.5.5.txt")),
    (
        Dialect::Final,
        include_str!("../golden/hessian-lite-4.0.4.txt"),
    ),
];

/// Decodes hex, in which `(61*20)` means the byte 61 repeated twenty times.
fn decode_compressed_hex(hex: &str) -> Vec<u8> {
    let decode_hex = |hex: &str| -> Vec<u8> {
        let byte_at =
            |offset: usize| u8::from_str_radix(&hex[offset..offset + 2], 16).expect("hex digits");
        (0..hex.len()).step_by(2).map(byte_at).collect()
    };

    let mut bytes = Vec::new();
    let mut rest = hex;
    while let Some((before, after)) = rest.split_once('(') {
        let (repeated, after) = after.split_once(')').expect("a closing parenthesis");
        let (unit, repeat_count) = repeated.split_once('*').expect("a count");
        bytes.extend(decode_hex(before));
        bytes.extend(decode_hex(unit).repeat(repeat_count.parse().expect("a count")));
        rest = after;
    }

    bytes.extend(decode_hex(rest));
    bytes
}

/// Returns the name and bytes of every case.
pub(crate) fn parse_cases(file: &str) -> impl Iterator<Item = (&str, Vec<u8>)> {
    file.lines()
        .map(|line| line.split_once(' ').expect("name and hex"))
        .map(|(name, hex)| (name, decode_compressed_hex(hex)))
}
