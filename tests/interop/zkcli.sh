#!/usr/bin/env bash
# Runs Java's own command line, zkCli, on our server and on Apache ZooKeeper. It must print the same
# on both.
#
#   zkcli.sh
#
# Each server has three sessions: all commands of zkcli.txt in plain text, a few commands by SASL
# DIGEST-MD5, and a few commands by TLS with a client's certificate. Only what must differ is
# masked: ports, dates and session ids. Zxids must be the same. Events and the output of `whoami`
# have no fixed order, so each of them is compared separately.
#
# Then zkCli and our shell execute the same commands, those of cli/tests/program/shell_commands/commands.txt,
# each on a fresh server of each kind. They must leave the same nodes.

set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
. tests/interop/ours.sh

for_both_servers

lib="$(tests/interop/zookeeper.sh fetch | sed -n 's/^Apache ZooKeeper jars: //p')"
build_ours
cat >"$dir/logback.xml" <<'LOGBACK'
<configuration>
  <appender name="OUT" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%-5level %logger{0}: %msg%n</pattern></encoder>
  </appender>
  <root level="ERROR"><appender-ref ref="OUT"/></root>
</configuration>
LOGBACK

# cli SERVER COMMANDS OUT [flag of the virtual machine…]
cli() {
    local server="$1" commands="$2" out="$3"
    shift 3
    # It ends with the exit code of its last command.
    java -XX:TieredStopAtLevel=1 -Dfile.encoding=UTF-8 -Dstdout.encoding=UTF-8 "$@" \
        "-Dlogback.configurationFile=$dir/logback.xml" \
        -cp "$lib/*" org.apache.zookeeper.ZooKeeperMain -server "$server" \
        <"$commands" >"$out.raw" 2>&1 || true
    sed -E -e 's/^(Connecting to ).*/\1SERVER/' \
        -e 's/[A-Z][a-z]{2} [A-Z][a-z]{2} [0-9]{2} [0-9:]{8} [A-Z]+ [0-9]{4}/DATE/' \
        -e 's/(ephemeralOwner = 0x)[1-9a-f][0-9a-f]+/\1SESSION/' \
        -e '/^$/d' -e '/^WATCHER::$/d' "$out.raw" >"$out.masked"
    local apart='^(WatchedEvent |(ip|digest|sasl|x509|super): )'
    grep -vE "$apart" "$out.masked" >"$out"
    # At the close, a race between the client's threads decides whether it also reports Disconnected.
    grep '^WatchedEvent' "$out.masked" |
        sed -zE 's/WatchedEvent state:Disconnected[^\n]*\n(WatchedEvent state:Closed)/\1/' >>"$out"
    grep -E "$apart" "$out.masked" | grep -v '^WatchedEvent' | sort >>"$out" || true
}

# compare NAME LINES TEXT: compares what was printed on both servers. There must be at least LINES
# lines, and one of them must be TEXT.
compare() {
    if ! diff -u "$dir/$1.theirs" "$dir/$1.ours"; then
        echo "zkcli.sh: $1: zkCli prints something else on our server" >&2
        exit 1
    fi
    lines=$(wc -l <"$dir/$1.ours")
    if [ "$lines" -lt "$2" ] || ! grep -qxF "$3" "$dir/$1.ours"; then
        echo "zkcli.sh: $1: expected at least $2 lines and the line '$3', and got these $lines lines:" >&2
        cat "$dir/$1.ours" >&2
        exit 1
    fi
    echo "zkcli.sh: $1: $lines lines, all the same"
}

plain() {
    local theirs
    theirs="$(tests/interop/zookeeper.sh start "$dir/theirs" forceSync=no)"
    start_ours "$dir/ours"
    cli "$theirs" tests/interop/zkcli.txt "$dir/plain.theirs"
    cli "$ours" tests/interop/zkcli.txt "$dir/plain.ours"
    compare plain 130 'digest: bob'
}

by_sasl() {
    local theirs module=org.apache.zookeeper.server.auth.DigestLoginModule
    local provider=authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider
    echo "Server { $module required user_bob=\"secret\"; };" >"$dir/server.jaas"
    echo "Client { $module required username=\"bob\" password=\"secret\"; };" >"$dir/client.jaas"
    printf '%s\n' whoami 'create /of-bob x sasl:bob:cdrwa' 'getAcl /of-bob' 'get /of-bob' \
        'create /of-ann x sasl:ann:cdrwa' 'get /of-ann' quit >"$dir/sasl.txt"
    theirs="$(ZK_JVM_EXTRA="-Djava.security.auth.login.config=$dir/server.jaas -Dzookeeper.fips-mode=false" \
        tests/interop/zookeeper.sh start "$dir/theirs" forceSync=no "$provider" \
        sessionRequireClientSASLAuth=true)"
    start_ours "$dir/ours" "$provider" sessionRequireClientSASLAuth=true \
        "java.security.auth.login.config=$dir/server.jaas"
    local flags=("-Djava.security.auth.login.config=$dir/client.jaas" -Dzookeeper.fips-mode=false)
    cli "$theirs" "$dir/sasl.txt" "$dir/sasl.theirs" "${flags[@]}"
    cli "$ours" "$dir/sasl.txt" "$dir/sasl.ours" "${flags[@]}"
    compare sasl 12 'sasl: bob'
}

# Each side has a key of its own, and trusts the certificate of the other side.
make_stores() {
    local side other
    for side in server client; do
        keytool -genkeypair -alias "$side" -keyalg EC -groupname secp256r1 -storetype PKCS12 \
            -keystore "$dir/$side.p12" -storepass secret -ext san=dns:localhost,ip:127.0.0.1 \
            -dname "CN=$side, OU=interop, O=znode" 2>/dev/null
        keytool -exportcert -rfc -alias "$side" -keystore "$dir/$side.p12" -storepass secret \
            >"$dir/$side.pem" 2>/dev/null
    done
    for side in server client; do
        other=$([ "$side" = server ] && echo client || echo server)
        keytool -importcert -noprompt -alias "$other" -file "$dir/$other.pem" -storetype PKCS12 \
            -keystore "$dir/$side-trust.p12" -storepass secret 2>/dev/null
    done
}

by_tls() {
    local side flags port
    make_stores
    port="$(a_free_port)"
    local lines=(
        secureClientPortAddress=127.0.0.1
        serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory
        "ssl.keyStore.location=$dir/server.p12" ssl.keyStore.password=secret
        "ssl.trustStore.location=$dir/server-trust.p12" ssl.trustStore.password=secret
    )
    printf '%s\n' whoami 'create /mine x x509:CN=client,OU=interop,O=znode:cdrwa' 'getAcl /mine' \
        'get /mine' 'create /shut x x509:CN=other:cdrwa' 'get /shut' quit >"$dir/tls.txt"
    tests/interop/zookeeper.sh start "$dir/theirs" forceSync=no secureClientPort=free \
        "${lines[@]}" >/dev/null
    start_ours "$dir/ours" "secureClientPort=$port" "${lines[@]}"
    flags=(
        -Dzookeeper.client.secure=true
        -Dzookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty
        "-Dzookeeper.ssl.keyStore.location=$dir/client.p12" -Dzookeeper.ssl.keyStore.password=secret
        "-Dzookeeper.ssl.trustStore.location=$dir/client-trust.p12"
        -Dzookeeper.ssl.trustStore.password=secret
    )
    side="localhost:$(sed -n 's/^secureClientPort=//p' "$dir/theirs/zoo.cfg")"
    cli "$side" "$dir/tls.txt" "$dir/tls.theirs" "${flags[@]}"
    cli "localhost:$port" "$dir/tls.txt" "$dir/tls.ours" "${flags[@]}"
    compare tls 12 'x509: CN=client,OU=interop,O=znode'
}

# start_fresh KIND: start a server, `theirs` or `ours`, without data; sets `server` to its address.
start_fresh() {
    if [ "$1" = theirs ]; then
        server="$(tests/interop/zookeeper.sh start "$dir/theirs" forceSync=no)"
    else
        start_ours "$dir/ours"
        server="$ours"
    fi
}

# list_nodes SERVER OUT: what zkCli shows of every node but ZooKeeper's own, and which quotas exist.
# Zxids are left out, because requests that a server refuses take one, too. So is null data, which our
# client writes as empty data.
list_nodes() {
    local server="$1" out="$2" path
    printf '%s\n' 'addauth digest super:secret' 'ls -R /' quit >"$dir/paths.txt"
    cli "$server" "$dir/paths.txt" "$dir/paths"
    {
        printf '%s\n' 'addauth digest super:secret' 'ls -R /zookeeper/quota'
        grep '^/' "$dir/paths" | grep -v '^/zookeeper' | while IFS= read -r path; do
            # The answer to `listquota` begins with the path.
            printf '%s "%s"\n' listquota "$path" 'get -s' "$path" getAcl "$path"
        done
        echo quit
    } >"$dir/nodes.txt"
    cli "$server" "$dir/nodes.txt" "$dir/nodes"
    sed -E -e '/^[cmp]Zxid = /d' -e '/^null$/d' -e '/^WatchedEvent /d' "$dir/nodes" >"$out"
}

same_nodes() {
    local kind lines server commands=cli/tests/program/shell_commands/commands.txt
    cargo build --locked -q --example shell
    for kind in theirs ours; do
        start_fresh "$kind"
        cli "$server" "$commands" "$dir/said"
        list_nodes "$server" "$dir/by-zkcli"
        stop_servers

        start_fresh "$kind"
        # The shell returns an error, because some of the commands are invalid.
        "${CARGO_TARGET_DIR:-target}/debug/examples/shell" "$server" <"$commands" \
            >"$dir/said" 2>&1 || true
        list_nodes "$server" "$dir/by-shell"
        stop_servers

        if ! diff -u "$dir/by-zkcli" "$dir/by-shell"; then
            echo "zkcli.sh: zkCli and our shell leave different nodes on a server of $kind" >&2
            exit 1
        fi
        lines=$(wc -l <"$dir/by-shell")
        if [ "$lines" -lt 500 ] || ! grep -qxF 'dataVersion = 7' "$dir/by-shell"; then
            echo "zkcli.sh: only $lines lines describe the nodes; our shell has printed:" >&2
            cat "$dir/said" >&2
            exit 1
        fi
        echo "zkcli.sh: zkCli and our shell leave the same nodes on a server of $kind"
    done
}

stop_servers() {
    stop_ours
    tests/interop/zookeeper.sh stop "$dir/theirs" 2>/dev/null
}

for round in plain by_sasl by_tls same_nodes; do
    "$round"
    stop_servers
done
