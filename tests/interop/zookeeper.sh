#!/usr/bin/env bash
# Runs a real Apache ZooKeeper server for the interoperability tests.
#
#   zookeeper.sh fetch                       get the server's jars (quick if they exist)
#   zookeeper.sh start DIR [zoo.cfg line…]   start one standalone server with new data in DIR
#   zookeeper.sh serve DIR                   start one standalone server with an existing DIR/zoo.cfg,
#                                            without any default, and print its connect string
#   zookeeper.sh stop DIR                    end the server that was started in DIR
#   zookeeper.sh ensemble DIR N [line…]      start N servers in DIR/1 to DIR/N as one ensemble, and print
#                                            a line with the connect string of each
#   zookeeper.sh prepare DIR N [line…]       like `ensemble`, but only write the files, and start nothing
#   zookeeper.sh resume DIR                  start the stopped server of DIR with its data
#   zookeeper.sh run DIR                     like `resume`, but in the foreground, in this process
#
# `fetch` resolves Apache ZooKeeper with Maven into
# `${CARGO_TARGET_DIR:-target}/interop/zookeeper-<version>/lib`.
#
# `start` fetches missing jars, waits until the server replies, and only prints the connect string
# `127.0.0.1:PORT`. DIR then contains `zoo.cfg`, `server.log`, `pid` and `data/`. Old data is deleted,
# unless ZK_KEEP_DATA is set. The server listens on loopback only. Defaults:
#
#   tickTime=100            sessions from 200 ms (two ticks) ...
#   maxSessionTimeout=60000 ... to one minute; an expired session ends within one tick
#   all four-letter words, container and TTL nodes on; admin server off; no connection limit
#   super user              auth scheme `digest`, credentials `super:secret`
#
# Each further argument is a line of zoo.cfg. The last line for a key counts, except for clientPort,
# which `start` chooses. In `secureClientPort=free`, the script replaces `free` by a port, which is then
# in DIR/zoo.cfg. It does the same in `server.N=HOST:free:free`. This example is faster, but not durable:
#
#   zookeeper.sh start /tmp/zk forceSync=no
#
# Environment:
#
#   ZK_VERSION     the release: 3.9.7 by default, or 3.10.0, 3.8.0, 3.6.4, 3.5.10 or 3.4.14. Only the
#                  default has the admin server and Prometheus metrics, and 3.4.14 only runs standalone
#   ZK_JVM_FLAGS   heap, collector and compiler; the default suits short test runs. For a
#                  benchmark, use for example ZK_JVM_FLAGS="-Xmx1g -XX:+UseG1GC"
#   ZK_JVM_EXTRA   further flags, none by default, for settings that zoo.cfg does not have, such as
#                  -Djute.maxbuffer=... or -Dznode.container.checkIntervalMs=...
#   ZK_KEEP_DATA   if not empty, start with the existing data in DIR/data
#   ZK_OBSERVERS   how many of the last servers of an ensemble do not vote, 0 by default
#   ZK_LOG_LEVEL   level of server.log, INFO by default

set -euo pipefail

readonly REFERENCE_VERSION=3.9.7
readonly NEWER_VERSION=3.10.0
readonly OLDER_VERSIONS=(3.8.0 3.6.4 3.5.10 3.4.14)
readonly VERSIONS="$NEWER_VERSION $REFERENCE_VERSION ${OLDER_VERSIONS[*]}"
readonly VERSION="${ZK_VERSION:-$REFERENCE_VERSION}"
# The last release of this module that has a jar. It works with any 3.9 server.
readonly PROMETHEUS_VERSION=3.9.4
readonly DEPENDENCY_PLUGIN=org.apache.maven.plugins:maven-dependency-plugin:3.8.1

readonly START_SECONDS_MAX=30
readonly STOP_SECONDS_MAX=5
# These ports are below the range that Linux uses for outgoing connections. So no other program gets the
# chosen port before the server binds it.
readonly PORT_FIRST=20000
readonly PORT_COUNT=10000
readonly PORT_TRIES_MAX=20
readonly START_TRIES_MAX=3

# Base64 of the SHA-1 of `super:secret`, in the server's own notation.
readonly SUPER_DIGEST='super:lK75jTNcA+U9vtVEw5vB51mj/w4='

ROOT="$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)"
readonly ROOT
readonly INTEROP="${CARGO_TARGET_DIR:-$ROOT/target}/interop"
readonly LIB="$INTEROP/zookeeper-$VERSION/lib"

main() {
    local lib
    if [[ " $VERSIONS " != *" $VERSION "* ]]; then
        say "ZK_VERSION must be one of $VERSIONS, not '$VERSION'"
        exit 2
    fi
    case "${1:-}" in
    fetch)
        [ $# -eq 1 ] || usage
        lib="$(fetch)"
        echo "Apache ZooKeeper jars: $lib"
        ;;
    start)
        [ $# -ge 2 ] || usage
        shift
        start "$@"
        ;;
    serve)
        [ $# -eq 2 ] || usage
        serve "$2"
        ;;
    stop)
        [ $# -eq 2 ] || usage
        stop "$2"
        ;;
    ensemble | prepare)
        [ $# -ge 3 ] || usage
        "$@"
        ;;
    resume)
        [ $# -eq 2 ] || usage
        lib="$(fetch)"
        launch "$2" "$lib"
        ;;
    run)
        [ $# -eq 2 ] || usage
        lib="$(fetch)"
        run "$2" "$lib"
        ;;
    *) usage ;;
    esac
}

usage() {
    sed -n '2,/^$/s/^# \{0,1\}//p' "${BASH_SOURCE[0]}" >&2
    exit 2
}

say() {
    echo "zookeeper.sh: $*" >&2
}

# --- fetch ------------------------------------------------------------------------------------

# Prints the directory with the jars, and gets them first if necessary.
fetch() {
    if ! is_complete "$LIB" && ! fetch_with_maven; then
        say "Maven could not get ZooKeeper $VERSION"
        return 1
    fi
    echo "$LIB"
}

fetch_with_maven() {
    command -v mvn >/dev/null || {
        say "mvn is not installed"
        return 1
    }
    local home work
    home="$(dirname "$LIB")"
    mkdir -p "$home" || return 1
    work="$(mktemp -d "$home/fetch.XXXXXX")" || return 1

    say "getting ZooKeeper $VERSION with Maven"
    write_pom >"$work/pom.xml"
    if mvn --batch-mode --quiet -Dstyle.color=never --file "$work/pom.xml" \
        "$DEPENDENCY_PLUGIN:copy-dependencies" \
        -DincludeScope=runtime -DoutputDirectory="$work/lib" >&2 &&
        keep "$work/lib" "$LIB"; then
        rm -rf "$work"
    else
        rm -rf "$work"
        return 1
    fi
}

write_pom() {
    case "$VERSION" in
    "$REFERENCE_VERSION") write_recent_pom "$(reference_dependencies)" ;;
    "$NEWER_VERSION") write_recent_pom "$(newer_dependencies)" ;;
    *) write_older_pom ;;
    esac
}

# Servers since 3.6 need the metrics and snappy, which their poms declare as `provided`. The poms of 3.5
# and 3.6 bring no logger.
write_older_pom() {
    local logger=""
    [[ "$VERSION" != 3.[56].* ]] || logger="$(dependency org.slf4j slf4j-reload4j 1.7.36)"
    cat <<POM
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>interop</groupId>
  <artifactId>interop</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
$(dependency org.apache.zookeeper zookeeper "$VERSION")
$(dependency io.dropwizard.metrics metrics-core 4.1.12.1)
$(dependency org.xerial.snappy snappy-java 1.1.10.5)
$logger
  </dependencies>
</project>
POM
}

dependency() {
    echo "    <dependency><groupId>$1</groupId><artifactId>$2</artifactId><version>$3</version></dependency>"
}

# The server's pom declares some of its dependencies as `provided`, so they are listed here again. Their
# versions come from the release's parent pom. The argument has further dependencies. The boringssl
# binaries, five platforms of them, are left out: TLS works with the JDK's own provider.
write_recent_pom() {
    cat <<POM
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>interop</groupId>
  <artifactId>interop</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencyManagement>
    <dependencies>
      <dependency>
        <groupId>org.apache.zookeeper</groupId>
        <artifactId>parent</artifactId>
        <version>$VERSION</version>
        <type>pom</type>
        <scope>import</scope>
      </dependency>
    </dependencies>
  </dependencyManagement>
  <dependencies>
    <dependency>
      <groupId>org.apache.zookeeper</groupId>
      <artifactId>zookeeper</artifactId>
      <version>$VERSION</version>
      <exclusions>
        <exclusion>
          <groupId>io.netty</groupId>
          <artifactId>netty-tcnative-boringssl-static</artifactId>
        </exclusion>
      </exclusions>
    </dependency>
$1
$(provided ch.qos.logback logback-classic)
$(provided com.fasterxml.jackson.core jackson-databind)
$(provided commons-cli commons-cli)
$(provided io.dropwizard.metrics metrics-core)
$(provided org.xerial.snappy snappy-java)
  </dependencies>
</project>
POM
}

# The Prometheus metrics, and the admin server's Jetty.
reference_dependencies() {
    dependency org.apache.zookeeper zookeeper-prometheus-metrics "$PROMETHEUS_VERSION"
    provided org.eclipse.jetty jetty-server
    provided org.eclipse.jetty jetty-servlet
}

# TLS needs Netty, which is optional since 3.10.
newer_dependencies() {
    provided io.netty netty-handler
    provided io.netty netty-transport-classes-epoll
}

provided() {
    cat <<POM
    <dependency>
      <groupId>$1</groupId>
      <artifactId>$2</artifactId>
      <scope>runtime</scope>
    </dependency>
POM
}

# Moves a finished directory to its place in one step. If two fetches run at once, the result of the
# first one is kept.
keep() {
    local made="$1" place="$2"
    if ! is_complete "$place"; then
        write_pom | cksum >"$made/.complete" && rm -rf "$place" && mv "$made" "$place"
    fi
}

# Returns whether all files exist that this version of the script needs.
is_complete() {
    [ "$(cat "$1/.complete" 2>/dev/null)" = "$(write_pom | cksum)" ]
}

# --- start ------------------------------------------------------------------------------------

start() {
    local dir="$1" lib port try
    shift
    mkdir -p "$dir"
    dir="$(cd "$dir" && pwd)"
    if alive "$dir"; then
        say "a server is running in $dir already"
        return 1
    fi
    lib="$(fetch)"

    for ((try = 1; try <= START_TRIES_MAX; try++)); do
        port="$(free_port)"
        rm -rf "$dir/pid"
        [ -n "${ZK_KEEP_DATA:-}" ] || rm -rf "$dir/data"
        write_config "$dir" "$port" "$@" >"$dir/zoo.cfg"
        write_logging "$dir"
        launch "$dir" "$lib"
        if wait_until_serving "$dir" "$port"; then
            echo "127.0.0.1:$port"
            return 0
        fi
        stop "$dir"
        if ! grep -q 'Address already in use' "$dir/server.log"; then
            break
        fi
        say "port $port was taken by somebody else; trying another"
    done
    tell_why_not_started "$dir"
}

tell_why_not_started() {
    say "the server did not start; the end of $1/server.log:"
    tail -n 20 "$1/server.log" >&2
    return 1
}

# The caller's file contains the port and the address of the server.
serve() {
    local dir lib port
    dir="$(cd "$1" && pwd)"
    port="$(sed -n 's/^clientPort=//p' "$dir/zoo.cfg")"
    lib="$(fetch)"
    write_logging "$dir"
    launch "$dir" "$lib"
    wait_until_serving "$dir" "$port" || tell_why_not_started "$dir"
    echo "127.0.0.1:$port"
}

# Each member is stopped and resumed with its own directory.
ensemble() {
    local dir="$1" count="$2" lib number addresses
    addresses="$(prepare "$@")"
    dir="$(cd "$dir" && pwd)"
    lib="$(fetch)"
    for ((number = 1; number <= count; number++)); do
        launch "$dir/$number" "$lib"
    done
    for ((number = 1; number <= count; number++)); do
        wait_until_serving "$dir/$number" "$(sed -n "${number}s/.*://p" <<<"$addresses")"
    done
    echo "$addresses"
}

# Writes the files with which the servers of an ensemble start, without data.
prepare() {
    local dir="$1" count="$2" number role members=() ports=()
    shift 2
    mkdir -p "$dir"
    dir="$(cd "$dir" && pwd)"
    for ((number = 1; number <= count; number++)); do
        role=participant
        ((number <= count - ${ZK_OBSERVERS:-0})) || role=observer
        for _ in client quorum election; do
            ports+=("$(free_port "${ports[@]}")")
        done
        members+=("server.$number=127.0.0.1:${ports[-2]}:${ports[-1]}:$role;127.0.0.1:${ports[-3]}")
    done
    for ((number = 1; number <= count; number++)); do
        rm -rf "${dir:?}/$number"
        mkdir -p "$dir/$number/data"
        echo "$number" >"$dir/$number/data/myid"
        # No server listens yet, so a port for TLS must differ from all that were chosen before.
        ports+=("$(free_port "${ports[@]}")")
        write_config "$dir/$number" 0 initLimit=100 syncLimit=50 standaloneEnabled=false \
            reconfigEnabled=true "${members[@]}" \
            "${@/#secureClientPort=free/secureClientPort=${ports[-1]}}" |
            grep -v '^clientPort' >"$dir/$number/zoo.cfg"
        write_logging "$dir/$number"
        echo "127.0.0.1:${ports[3 * number - 3]}"
    done
}

# Prints a free port of 127.0.0.1 that is not among the arguments.
free_port() {
    local try port
    for ((try = 1; try <= PORT_TRIES_MAX; try++)); do
        port=$((PORT_FIRST + RANDOM % PORT_COUNT))
        if [[ " $* " != *" $port "* ]] && ! (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; then
            echo "$port"
            return 0
        fi
    done
    say "no free port found"
    return 1
}

# The server's parser turns unknown keys into system properties `zookeeper.<key>`, so the names below do
# not have that prefix.
write_config() {
    local dir="$1" port="$2" line quorum_port
    shift 2
    cat <<CONFIG
dataDir=$dir/data
clientPort=$port
clientPortAddress=127.0.0.1
tickTime=100
maxSessionTimeout=60000
maxClientCnxns=0
admin.enableServer=false
4lw.commands.whitelist=*
extendedTypesEnabled=true
DigestAuthenticationProvider.superDigest=$SUPER_DIGEST
CONFIG
    for line in "$@"; do
        case "$line" in
        secureClientPort=free) line="secureClientPort=$(free_port)" ;;
        server.*:free:free)
            quorum_port="$(free_port "$port")"
            line="${line%:free:free}:$quorum_port:$(free_port "$port" "$quorum_port")"
            ;;
        esac
        printf '%s\n' "$line"
    done
}

# Both kinds of logging configuration: logback since 3.8, log4j or reload4j before.
write_logging() {
    local dir="$1" level="${ZK_LOG_LEVEL:-INFO}"
    cat >"$dir/logback.xml" <<LOGBACK
<configuration>
  <appender name="OUT" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%d{HH:mm:ss.SSS} %-5level [%thread] %logger{0}: %msg%n</pattern></encoder>
  </appender>
  <root level="$level"><appender-ref ref="OUT"/></root>
</configuration>
LOGBACK
    cat >"$dir/log4j.properties" <<LOG4J
log4j.rootLogger=$level, OUT
log4j.appender.OUT=org.apache.log4j.ConsoleAppender
log4j.appender.OUT.layout=org.apache.log4j.PatternLayout
log4j.appender.OUT.layout.ConversionPattern=%d{HH:mm:ss.SSS} %-5p [%t] %c{1}: %m%n
LOG4J
}

launch() {
    local dir="$1" command=()
    command_of "$dir" "$2"
    nohup "${command[@]}" >"$dir/server.log" 2>&1 </dev/null &
    echo "$!" >"$dir/pid"
}

# Replaces this process by the server of a directory.
run() {
    local command=()
    command_of "$1" "$2"
    exec "${command[@]}"
}

# Sets `command` to the command that runs the server of a directory.
command_of() {
    local dir="$1" lib="$2"
    local flags="${ZK_JVM_FLAGS:--Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1}"
    mkdir -p "$dir/data"
    # Flags are split at spaces on purpose.
    # shellcheck disable=SC2206
    command=(java $flags -XX:-UsePerfData -Djava.net.preferIPv4Stack=true
        "-Dlogback.configurationFile=$dir/logback.xml"
        "-Dlog4j.configuration=file:$dir/log4j.properties"
        -Dzookeeper.jmx.log4j.disable=true ${ZK_JVM_EXTRA:-}
        -cp "$lib/*" org.apache.zookeeper.server.quorum.QuorumPeerMain "$dir/zoo.cfg")
}

wait_until_serving() {
    local dir="$1" port="$2" tries=$((START_SECONDS_MAX * 20))
    while ((tries-- > 0)); do
        # The process is a child of this shell. `alive` would not recognize it before it has become
        # the server, which takes a while on a loaded machine.
        if ! kill -0 "$(cat "$dir/pid")" 2>/dev/null; then
            return 1
        fi
        if serving "$port"; then
            return 0
        fi
        sleep 0.05
    done
    say "no answer within $START_SECONDS_MAX seconds"
    return 1
}

# The server replies to `ruok` as soon as the port is open. The reply to `srvr` only contains a mode when
# the server accepts requests.
serving() {
    local port="$1"
    (
        exec 3<>"/dev/tcp/127.0.0.1/$port" || exit 1
        printf srvr >&3
        IFS= read -r -t 2 -d '' answer <&3 || true
        [[ "$answer" == *"Mode: "* ]]
    ) 2>/dev/null
}

# --- stop -------------------------------------------------------------------------------------

stop() {
    local dir="$1" pid
    if ! alive "$dir"; then
        say "no server is running in $dir"
        rm -f "$dir/pid"
        return 0
    fi
    pid="$(cat "$dir/pid")"
    kill "$pid" 2>/dev/null || true
    if ! wait_until_dead "$dir"; then
        say "pid $pid did not end within $STOP_SECONDS_MAX seconds; killing it"
        kill -9 "$pid" 2>/dev/null || true
        wait_until_dead "$dir" || {
            say "pid $pid cannot be ended"
            return 1
        }
    fi
    rm -f "$dir/pid"
}

wait_until_dead() {
    local dir="$1" tries=$((STOP_SECONDS_MAX * 20))
    while ((tries-- > 0)); do
        alive "$dir" || return 0
        sleep 0.05
    done
    return 1
}

# Returns whether the process in DIR/pid is the server of DIR. Another process may have got its pid.
alive() {
    local dir="$1" pid
    dir="$(cd "$dir" 2>/dev/null && pwd)" || return 1
    pid="$(cat "$dir/pid" 2>/dev/null)" || return 1
    [ -n "$pid" ] || return 1
    case "$(ps -o stat=,command= -p "$pid" 2>/dev/null)" in
    Z*) return 1 ;;
    *"$dir/zoo.cfg"*) return 0 ;;
    *) return 1 ;;
    esac
}

main "$@"
