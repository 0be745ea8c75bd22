# shellcheck shell=bash
# Database servers for the checks of the database proxy. Source this file from interop/, after pairs.sh.

tools=$(cd .. && realpath -m "${CARGO_TARGET_DIR:-target}")

# use_server mariadb|mysql: installs that server, and selects it for `database` and for the Rust tests.
use_server() {
    kind=$1
    need mariadb "$kind"
    [ "$kind" = mariadb ] || export MYSQLD=$tools/mysql/bin/mysqld MYSQL_PROGRAMS=$tools/mysql/bin
}

# database start|stop PORT DIRECTORY: a private server on loopback, whose root account has no password.
# Its socket is DIRECTORY/sock.
database() {
    local port=$2 data=$3
    if [ "$kind" = mariadb ] || [ "$1" = stop ]; then
        MARIADB_PORT=$port MARIADB_DATA=$data seata/mariadb.sh "$1"
        return
    fi
    mkdir -p "$data.tmp" && cp -a "$tools/mysql/empty" "$data" || return
    "$MYSQLD" --no-defaults --datadir="$data" --tmpdir="$data.tmp" --user="$(id -un)" --bind-address=127.0.0.1 --port="$port" \
        --socket="$data/sock" --pid-file="$data/pid" --mysqlx=OFF --skip-log-bin --local-infile --innodb-buffer-pool-size=64M \
        --innodb-redo-log-capacity=8M --innodb-doublewrite=OFF >"$data.log" 2>&1 &
    for _ in $(seq 600); do
        "$MYSQL_PROGRAMS/mysql" --no-defaults --socket="$data/sock" -u root -e "SELECT 1" >/dev/null 2>&1 && return
        sleep 0.2
    done
    cat "$data.log"
    return 1
}
