//! Exports all globals of a module, so that the sandbox can save and restore them.

/// The start of the added export names.
pub(super) const EXPORT_NAME_PREFIX: &str = "diwan:global:";

const HEADER_BYTES: usize = 8;
const GLOBAL_SECTION: u8 = 6;
const EXPORT_SECTION: u8 = 7;
const GLOBAL_EXPORT: u8 = 3;

/// Returns a copy of a module with the additional exports, or `None` if it is malformed. The module
/// must not import globals.
pub(super) fn export_all(module: &[u8]) -> Option<Vec<u8>> {
    let (header, mut rest) = module.split_at_checked(HEADER_BYTES)?;
    let mut out = header.to_vec();
    let mut global_count = 0;

    while let Some(&id) = rest.split_off_first() {
        let size = read_leb128(&mut rest)?;
        let mut content = rest.split_off(..size)?;
        let mut section = Vec::new();

        // The global section precedes the export section, so the number of globals is known in
        // time.
        if id == GLOBAL_SECTION {
            global_count = read_leb128(&mut { content }).filter(|count| *count <= size)?;
        } else if id == EXPORT_SECTION {
            write_leb128(&mut section, read_leb128(&mut content)? + global_count);
            for index in 0..global_count {
                let name = format!("{EXPORT_NAME_PREFIX}{index}");
                write_leb128(&mut section, name.len());
                section.extend(name.bytes().chain([GLOBAL_EXPORT]));
                write_leb128(&mut section, index);
            }
        }

        section.extend_from_slice(content);
        out.push(id);
        write_leb128(&mut out, section.len());
        out.append(&mut section);
    }

    Some(out)
}

/// Reads an unsigned 32-bit LEB128 number.
fn read_leb128(input: &mut &[u8]) -> Option<usize> {
    let mut number = 0;
    for shift in (0..32).step_by(7) {
        let byte = input.split_off_first()?;
        number |= usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

fn write_leb128(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}
