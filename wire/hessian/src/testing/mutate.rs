//! Random corruption of valid input.

use super::Random;

/// Corrupts `bytes` in one to four places by flipping bits, changing tags, falsifying lengths, or
/// removing or duplicating ranges.
pub fn mutate(bytes: &mut Vec<u8>, random: &mut Random) {
    for _ in 0..=random.below(4) {
        if bytes.is_empty() {
            bytes.push(random.number() as u8);
            continue;
        }

        let position = random.below(bytes.len());
        let end = (position + 1 + random.below(8)).min(bytes.len());

        match random.below(8) {
            0 => bytes[position] ^= 1 << random.below(8),
            1 => bytes[position] = random.number() as u8,
            2 => bytes[position] = TAGS[random.below(TAGS.len())],
            3 => bytes.truncate(position),
            4 => drop(bytes.drain(position..end)),
            5 => {
                let chunk = bytes[position..end].to_vec();
                let destination = random.below(bytes.len());
                bytes.splice(destination..destination, chunk);
            }
            6 => bytes.insert(position, TAGS[random.below(TAGS.len())]),
            // Produces an extreme value if these bytes are a length field.
            _ => bytes[position..end].fill(if random.below(2) == 0 { 0xff } else { 0x7f }),
        }
    }
}

/// Tags that introduce a length or a number, or that end a container.
const TAGS: &[u8] = b"NTFILDSsRBbAVvMHOoCJKQUWXYZzdtunl\x51\x60\x70\x78\x7f\x90\xc8\xd4";
