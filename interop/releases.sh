# shellcheck shell=bash disable=SC2034
# Builds earlier releases from the repository's history. Source this file in interop/, after ../.ci/steps.sh.

LAST_RELEASE=95008b73

# build_release COMMIT DIRECTORY
build_release() {
    local release=$1 directory=$2
    mkdir -p "$directory" && git -C .. archive "$release" | tar -x -C "$directory" || return
    # This release optimises many crates, which takes twice as long and is not needed here.
    [ "$release" != 4bc2629 ] || sed -i 's/^\[profile.dev.package\]/[profile.test.package]/' "$directory/Cargo.toml"
    (cd "$directory" && CARGO_TARGET_DIR=target CARGO_INCREMENTAL=0 cargo build --locked --bin diwan)
}

# provide_release COMMIT: builds the release and exports its binary as RELEASED_DIWAN. If that is already set, it
# must name the binary of the last release, so only earlier releases are built.
provide_release() {
    [[ -z ${RELEASED_DIWAN:-} || $1 != "$LAST_RELEASE" ]] || return 0
    local directory
    directory=$(realpath -m "${CARGO_TARGET_DIR:-../target}/release-$1")

    long_step "build release $1" build_release "$1" "$directory" || return
    export RELEASED_DIWAN=$directory/target/debug/diwan
}
