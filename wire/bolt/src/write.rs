use thiserror::Error;

use crate::{Head, Kind, Version};

/// Error for a part of a frame that is too long for its length field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the frame's {part} is {bytes} bytes long, which exceeds the maximum of {max}")]
pub struct FrameTooLarge {
    /// Name of the part: class name, header or content.
    pub part: &'static str,
    /// Length of the part in bytes.
    pub bytes: usize,
    /// Maximum length that the length field can represent.
    pub max: usize,
}

/// Appends one frame to a buffer: [`begin`](Self::begin), then [`header`](Self::header) and
/// [`content`](Self::content) in this order, both optional, then [`finish`](Self::finish).
///
/// Lengths and checksum are filled in at the end, so that the parts are serialized in place.
#[derive(Debug)]
#[must_use = "a frame without `finish` has wrong lengths"]
pub struct FrameWriter<'a> {
    out: &'a mut Vec<u8>,
    head: Head,
    start: usize,
    class_offset: usize,
    header_offset: usize,
    content_offset: usize,
}

impl<'a> FrameWriter<'a> {
    /// Starts a frame at the end of `out` with its fixed header and the class name of its content.
    pub fn begin(out: &'a mut Vec<u8>, head: Head, class: &[u8]) -> Self {
        let start = out.len();
        let mut fixed_header = [0u8; 24];
        let mut fixed_len = 0;
        let mut append = |bytes: &[u8]| {
            fixed_header[fixed_len..fixed_len + bytes.len()].copy_from_slice(bytes);
            fixed_len += bytes.len();
        };

        // The protocol code, and for protocol 2 its version. The frame's type follows.
        match head.version {
            Version::V1 => append(&[1]),
            Version::V2 => append(&[2, 1]),
            Version::V2Crc => append(&[2, 2]),
        }
        append(&[match head.kind {
            Kind::Response { .. } => 0,
            Kind::Request { .. } => 1,
            Kind::Oneway { .. } => 2,
        }]);

        append(&head.command.code().to_be_bytes());
        append(&[1]); // The command's version.
        append(&head.id.to_be_bytes());
        append(&[head.codec]);
        if head.version != Version::V1 {
            append(&[head.switch]);
        }

        match head.kind {
            Kind::Response { status } => append(&status.to_be_bytes()),
            Kind::Request { timeout_ms } | Kind::Oneway { timeout_ms } => {
                append(&timeout_ms.to_be_bytes());
            }
        }

        // The three length fields are filled in by `finish`.
        append(&[0; 8]);
        out.extend_from_slice(&fixed_header[..fixed_len]);

        let class_offset = out.len();
        out.extend_from_slice(class);
        let header_offset = out.len();

        Self {
            out,
            head,
            start,
            class_offset,
            header_offset,
            content_offset: header_offset,
        }
    }

    /// Calls `write` to append the header block. Use [`write_entry`](crate::write_entry) for its
    /// entries.
    pub fn header(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        write(self.out);
        self.content_offset = self.out.len();
    }

    /// Returns the buffer for writing the content. The caller must only append to it.
    pub fn content(&mut self) -> &mut Vec<u8> {
        self.out
    }

    /// Discards the frame, restoring the buffer to its state before [`begin`](Self::begin).
    pub fn abandon(self) {
        self.out.truncate(self.start);
    }

    /// Fills in the lengths and the checksum.
    ///
    /// # Errors
    ///
    /// Returns an error if a part is too long for its length field. The buffer is then restored to
    /// its state before [`begin`](Self::begin).
    pub fn finish(self) -> Result<(), FrameTooLarge> {
        let end = self.out.len();
        let class_len = self.header_offset - self.class_offset;
        let header_len = self.content_offset - self.header_offset;
        let content_len = end - self.content_offset;

        for (part, bytes, max) in [
            ("class name", class_len, i16::MAX as usize),
            ("header", header_len, i16::MAX as usize),
            ("content", content_len, i32::MAX as usize),
        ] {
            if bytes > max {
                self.out.truncate(self.start);
                return Err(FrameTooLarge { part, bytes, max });
            }
        }

        let lengths = &mut self.out[self.class_offset - 8..self.class_offset];
        lengths[..2].copy_from_slice(&(class_len as u16).to_be_bytes());
        lengths[2..4].copy_from_slice(&(header_len as u16).to_be_bytes());
        lengths[4..].copy_from_slice(&(content_len as u32).to_be_bytes());

        if self.head.has_crc() {
            let crc = crc32fast::hash(&self.out[self.start..]);
            self.out.extend_from_slice(&crc.to_be_bytes());
        }
        Ok(())
    }
}
