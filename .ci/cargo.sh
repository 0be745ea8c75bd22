# shellcheck shell=bash disable=SC2154
# Steps that run `cargo test`. Source this file after steps.sh.
#
# The commands select the packages in `cargo_options`. A selection without diwan-cli gives the dependencies other
# features than the whole workspace does, and Cargo then compiles them again.

# cargo_test NAME ARGUMENT...: runs `cargo test` and counts each test in the summary. Fails if no test has run,
# unless MAY_BE_EMPTY is set.
# ONLY and EXCEPT select packages by directory (see .ci/test-runner). EXPECT is the number of tests that must run.
# Ignored tests count as skipped, unless COUNT_IGNORED is "no".
cargo_test() {
    local name=$1 began=$SECONDS log status passed failed count reason
    log=$(mktemp -p "$STEPS_DIR")
    shift
    cargo test "${cargo_options[@]}" --no-fail-fast --color never \
        --config "target.'cfg(all())'.runner = ['$repository/.ci/test-runner']" "$@" </dev/null >"$log" 2>&1
    status=$?
    read -r passed failed < <(awk '/^test result: / { p += $4; f += $6 } END { print p + 0, f + 0 }' "$log")
    if [ -n "${MAY_BE_EMPTY:-}" ] && grep -q '^error: no library targets found' "$log"; then status=0; fi
    if [ $status = 0 ] && { [ "$passed${MAY_BE_EMPTY:-}" = 0 ] || [ "$passed" != "${EXPECT:-$passed}" ]; }; then
        echo "FAILED: $passed tests ran, expected ${EXPECT:-at least one}" >>"$log"
        status=1
    fi
    steps_note passed "$name" "" $((status == 0 ? SECONDS - began : 0)) "$passed"
    [ "${COUNT_IGNORED:-}" = no ] || while read -r count reason; do
        skip "$count of the $name" "$reason" "$count"
    done < <(sed -nE 's/^test .* \.\.\. ignored$/ignored/p; s/^test .* \.\.\. ignored, //p' "$log" | sort | uniq -c)
    if [ $status = 0 ]; then
        printf 'ok %s (%s s) %s tests\n' "$name" $((SECONDS - began)) "$passed"
    else
        grep -avE '^(test .* \.\.\. (ok|ignored.*)|test result: ok.*|running [0-9]+ tests?| +(Running|Doc-tests) .*|)$' "$log" >"$log.errors"
        tail -n 300 "$log.errors"
        steps_failed "$name" $((SECONDS - began)) "$log.errors" $((failed > 0 ? failed : 1))
    fi
    [ -z "${TEST_LOGS:-}" ] || cp "$log" "$TEST_LOGS/$name.log"
    rm -f "$log"
    return $status
}

# cargo_nextest NAME: runs all tests with cargo-nextest, and records each test as a step.
cargo_nextest() {
    local name=$1 log status
    log=$(mktemp -p "$STEPS_DIR")

    # Tests with sockets mostly wait, so more tests run at a time than there are cores.
    cargo nextest run "${cargo_options[@]}" --tests --test-threads $(($(nproc) + 3)) --color never \
        --status-level all --final-status-level none ${MAY_BE_EMPTY:+--no-tests=pass} </dev/null 2>&1 |
        tee "$log" | grep --line-buffered -avE '^ +(START|PASS|SKIP) '
    status=${PIPESTATUS[0]}

    sed -nE 's/^ +(PASS|LEAK) \[ *([0-9]+)[.0-9]*s\] (\([^)]*\) )?(.*)/passed\t\4\t\t\2\t1/p' "$log" >>"$STEPS_DIR/results"
    skip "ignored $name" "./test interop and ./test long run them" "$(grep -acE '^ +SKIP ' "$log")"
    [ "$status" = 0 ] || steps_failed "$name" 0 "$log"

    [ -z "${TEST_LOGS:-}" ] || cp "$log" "$TEST_LOGS/$name.log"
    return "$status"
}

# ignored_names REASON: prints the names of the test functions that are marked #[ignore = "REASON"].
ignored_names() {
    grep -rhF -A 1 --include '*.rs' --exclude-dir target --exclude-dir node_modules "#[ignore = \"$1\"]" "$repository" |
        sed -nE 's/.*\bfn ([a-z0-9_]+).*/\1/p'
}

# ignored_tests REASON: runs exactly the tests that are marked #[ignore = "REASON"].
# The caller provides what they need. .ci/lint verifies that some script calls this for every reason.
ignored_tests() {
    local functions tests
    functions=$(ignored_names "$1")
    mapfile -t tests < <(cargo test "${cargo_options[@]}" --tests -- --ignored --list 2>/dev/null |
        sed -n 's/: test$//p' | grep -E "(^|::)(${functions//$'\n'/|})$")
    EXPECT=$(wc -l <<<"$functions") cargo_test "Rust tests marked '$1'" --tests -- --ignored --exact "${tests[@]:-none}"
}

# skip_ignored_tests REASON WHY: reports the tests that are marked #[ignore = "REASON"] as skipped.
skip_ignored_tests() {
    skip "Rust tests marked '$1'" "$2" "$(ignored_names "$1" | wc -l)"
}
