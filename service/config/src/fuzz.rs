//! Fuzz target of this crate, run on seeds by the test suite and by cargo-fuzz from `fuzz/`.

use diwan_wire_properties as properties;

use crate::api::export_format;
use crate::{check_syntax, find_warning};

/// Runs every format validator and the reader of export files on `data`, and checks that a parsed
/// properties file survives a round trip.
pub fn fuzz_values(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    for kind in ["json", "yaml", "toml", "xml"] {
        // Either result is acceptable. The validator must only not panic.
        let _ = check_syntax(kind, &text);
    }
    let _ = find_warning("yaml", "a.properties", &text);
    for kind in ["json", "yaml", "toml", "xml", "properties"] {
        let (value, template) = text.split_once('\n').unwrap_or_default();
        let values = [("s", value.to_owned())].into();
        let _ = crate::format::check_substitution(kind, "a", template, &values);
    }
    let _ = crate::state::placeholder_names(&text);
    let metadata = diwan_wire_zip::write(&[(".metadata.yml".to_owned(), data.to_vec())]);
    for file in [data, &metadata.unwrap_or_default()] {
        let _ = export_format::read_export(file, 1 << 20);
    }
    let pairs = properties::parse(&text);
    assert_eq!(properties::parse(&properties::write(&pairs)), pairs);
}

/// Returns typical configuration files as fuzz seeds.
pub fn seeds() -> Vec<Vec<u8>> {
    let files = [
        "pa'ss\nlogin: {password: '${secret:s}'}\n",
        "# limits\nlimit = 100\nname : k\\u00e4se \\\n  roll\nempty\n",
        "limits:\n  - &a {amount: 1.5, who: [x, y]}\n  - *a\n---\ntext: |\n  a\n  b\n",
        "{\"a\": [1, 2.5e3, null, {\"b\": \"\\u00e4\"}]}",
        "<?xml version='1.0'?>\n<!DOCTYPE a>\n<a b='1'>&lt;<![CDATA[x]]><!-- c --><d/></a>",
        "[a]\nb = 1\nc = \"\"\"\ntext\"\"\"\n[[d]]\ne = 2026-12-20T00:00:00Z\n",
    ];
    files.map(|file| file.as_bytes().to_vec()).to_vec()
}
