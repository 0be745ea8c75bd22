//! The host names in an X.509 certificate (RFC 5280, 4.1).

use yasna::Tag;
use yasna::models::TaggedDerValue;

/// The encoded object identifiers 2.5.4.3 and 2.5.29.17.
const COMMON_NAME: [u8; 3] = [0x55, 4, 3];
const ALTERNATIVE_NAMES: [u8; 3] = [0x55, 29, 17];

/// Returns the subject's common name and its alternative DNS names.
pub(crate) fn host_names(certificate: &[u8]) -> Vec<String> {
    let signed_part = parse_sequence(certificate).into_iter().next();
    let fields = signed_part
        .map(|part| split_contents(part.value()))
        .unwrap_or_default();

    // The optional version, serial number, algorithm, issuer and validity precede the subject.
    let subject = fields
        .iter()
        .filter(|field| field.tag() != Tag::context(0))
        .nth(4);
    let attributes = subject
        .into_iter()
        .flat_map(|subject| split_contents(subject.value()));
    let attributes = attributes.flat_map(|set| split_contents(set.value()));
    let common = attributes.filter_map(|attribute| value_with_id(&attribute, &COMMON_NAME));

    let extensions = fields.iter().filter(|field| field.tag() == Tag::context(3));
    let alternative = extensions
        .flat_map(|field| parse_sequence(field.value()))
        .filter_map(|extension| value_with_id(&extension, &ALTERNATIVE_NAMES))
        .flat_map(|names| parse_sequence(names.value()))
        .filter(|name| name.tag() == Tag::context(2));

    let names = common.chain(alternative);
    names
        .filter_map(|name| String::from_utf8(name.value().to_vec()).ok())
        .collect()
}

/// Returns the last element of a sequence that starts with the object identifier `id`.
fn value_with_id(sequence: &TaggedDerValue, id: &[u8]) -> Option<TaggedDerValue> {
    let mut elements = split_contents(sequence.value());
    (elements.first()?.value() == id).then(|| elements.pop())?
}

/// Returns the elements of an encoded sequence.
fn parse_sequence(der: &[u8]) -> Vec<TaggedDerValue> {
    let elements = yasna::parse_der(der, |sequence| {
        sequence.collect_sequence_of(|element| element.read_tagged_der())
    });
    elements.unwrap_or_default()
}

/// Splits the contents of a sequence or set into its elements.
fn split_contents(contents: &[u8]) -> Vec<TaggedDerValue> {
    parse_sequence(&yasna::construct_der(|out| {
        out.write_sequence(|sequence| sequence.next().write_der(contents))
    }))
}
