//! Regenerates the demo's transfer file: `cargo run -p diwan-bank --bin generate`.

fn main() -> std::io::Result<()> {
    std::fs::write(
        concat!(env!("CARGO_MANIFEST_DIR"), "/transfers.csv"),
        diwan_bank::generate_transfers_file(1),
    )
}
