//! The command in a shell on a terminal: Ctrl-C, Ctrl-Z, prompts, and what it shows there.

use std::fs::File;
use std::io::{Read as _, Write as _};

use nix::pty::{Winsize, openpty};
use tokio::process::Child;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use znode::CreateMode;
use znode_recipes::Mutex;
use znode_tests::support::if_free;

use crate::contenders::{signal, state};
use crate::fixture::{Fixture, Running, soon, until};
use crate::lock::{ended, runs};

/// A script that prints its process number, that of `znode`, and that of its worker. The worker
/// ignores signals.
const SCRIPT: &str = r#"echo "script $$ $PPID."
    $CLEAR sh -c 'trap "" INT TERM HUP; echo "worker $$."; exec sleep 60'; echo done"#;

/// `bash` on a pseudo-terminal. Dropping it hangs the terminal up.
struct Terminal {
    shell: Child,
    keyboard: File,
    output: UnboundedReceiver<Vec<u8>>,
    /// What was shown, and not consumed yet.
    screen: String,
}

impl Terminal {
    /// Runs a script in which `$ZNODE` is the program, and `$SCRIPT` is [`SCRIPT`].
    fn start(fixture: &Fixture, script: &str) -> Self {
        let size = Winsize { ws_row: 24, ws_col: 100, ws_xpixel: 0, ws_ypixel: 0 };
        let pty = openpty(&size, None).unwrap();
        // Other children of the tests do not inherit these copies.
        let [master, slave] = [pty.master, pty.slave].map(|end| end.try_clone().unwrap());
        // The tests themselves may have been started with ignored signals.
        let mut shell =
            fixture.other("env", &["--default-signal", "setsid", "--ctty", "bash", "-c"]);
        shell.arg(script).env("SCRIPT", SCRIPT).env("TERM", "xterm");
        shell.stdin(slave.try_clone().unwrap()).stdout(slave.try_clone().unwrap()).stderr(slave);
        let keyboard = File::from(master);
        let mut reader = keyboard.try_clone().unwrap();
        let (shown, output) = unbounded_channel();
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(len @ 1..) = reader.read(&mut buffer)
                && shown.send(buffer[..len].to_vec()).is_ok()
            {}
        });
        Self { shell: shell.spawn().unwrap(), keyboard, output, screen: String::new() }
    }

    fn press(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
    }

    /// Waits until a text is shown, and returns what was shown before it.
    async fn shows(&mut self, text: &str) -> String {
        loop {
            if let Some((before, after)) = self.screen.split_once(text) {
                let before = before.to_owned();
                self.screen = after.to_owned();
                return before;
            }
            let more = soon(self.output.recv()).await;
            let more = more.unwrap_or_else(|| panic!("no {text:?} in {:?}", self.screen));
            self.screen += &String::from_utf8_lossy(&more);
        }
    }

    /// Returns the process numbers of `znode`, and of the script and the worker of [`SCRIPT`].
    async fn processes(&mut self) -> [String; 3] {
        self.shows("script ").await;
        let (script, znode) = (self.shows(" ").await, self.shows(".").await);
        self.shows("worker ").await;
        [znode, script, self.shows(".").await]
    }
}

#[tokio::test]
async fn ctrl_c_ends_the_script_that_has_called_znode() {
    use std::os::unix::process::ExitStatusExt as _;

    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    let _guard = soon(Mutex::new(&client, "/held").lock()).await.unwrap();
    for (command, ready) in [
        ("watch /a", "watching"),
        ("lock /l -- sh -c 'echo ready; exec sleep 60'", "ready"),
        ("lock /l -- timeout 60 sh -c 'echo ready; exec sleep 60' < /dev/null", "ready"),
        ("lock /held -- true", "waiting for the lock"),
        ("shell < <(echo create -e /own; exec sleep 60)", "Created /own"),
    ] {
        let mut terminal = Terminal::start(&fixture, &format!("\"$ZNODE\" {command}; exit 0"));
        terminal.shows(ready).await;
        terminal.press("\x03");
        assert_eq!(soon(terminal.shell.wait()).await.unwrap().signal(), Some(2), "{command}");
    }
}

#[tokio::test]
async fn locked_command_can_ask_on_the_terminal_and_be_stopped_and_continued() {
    let fixture = Fixture::start().await;
    let ask = r#"echo "asking $$."; read word < /dev/tty; echo "got $word""#;
    let script = format!(
        "set -m; \"$ZNODE\" lock /l -- sh -c '{ask}' < /dev/null; echo stopped $?; \
         read; fg; echo end $?"
    );
    let mut terminal = Terminal::start(&fixture, &script);
    terminal.shows("asking ").await;
    let command = terminal.shows(".").await;
    terminal.press("\x1a");
    terminal.shows("stopped 148").await;
    until(|| state(&command) == Some('T')).await;
    terminal.press("\nsecret\n");
    terminal.shows("got secret").await;
    terminal.shows("end 0").await;
}

/// The worker has no environment by which it could be recognised.
#[tokio::test]
async fn lock_is_held_on_a_terminal_until_the_worker_of_a_script_has_ended() {
    let fixture = Fixture::start().await;
    let mutex = Mutex::new(&fixture.client().await, "/l");
    for name in ["Ctrl-C", "-TERM"] {
        let line = r#"trap : INT; CLEAR='env -i' "$ZNODE" lock /l -- sh -c "$SCRIPT" \
            > >(trap '' INT; cat); echo end $?; read"#;
        let mut terminal = Terminal::start(&fixture, line);
        let [znode, script, worker] = terminal.processes().await;
        if name == "Ctrl-C" {
            terminal.press("\x03");
            // A shell handles SIGINT only after its child has ended.
            signal(script.parse().unwrap(), "-KILL");
        } else {
            signal(znode.parse().unwrap(), name);
        }
        terminal.shows("waiting for the other processes").await;
        assert!(soon(if_free(mutex.try_lock())).await.unwrap().is_none(), "{name}");
        signal(worker.parse().unwrap(), "-KILL");
        terminal.shows("end 1").await;
    }
}

#[tokio::test]
async fn signal_of_another_process_is_passed_on_although_there_is_a_terminal() {
    let fixture = Fixture::start().await;
    let line = r#""$ZNODE" lock /l -- sh -c 'echo "znode $PPID."; exec sleep 600'; echo end $?"#;
    let mut terminal = Terminal::start(&fixture, line);
    terminal.shows("znode ").await;
    signal(terminal.shows(".").await.parse().unwrap(), "-INT");
    terminal.shows("end 130").await;
}

/// The calling script and the rest of its pipeline are in the same process group.
#[tokio::test]
async fn only_the_processes_of_the_command_are_killed_on_a_terminal() {
    let fixture = Fixture::start().await;
    let client = fixture.client().await;
    for is_killed in [false, true] {
        let line = r#""$ZNODE" lock --grace 100ms /l -- sh -c "$SCRIPT" | cat; echo end $?; read"#;
        let mut terminal = Terminal::start(&fixture, line);
        let [znode, _, worker] = terminal.processes().await;
        let mutex = Mutex::new(&client, "/l");
        if is_killed {
            signal(znode.parse().unwrap(), "-KILL");
            let _guard = soon(mutex.lock()).await.unwrap();
            assert!(!runs(&worker), "the worker runs while another client has the lock");
        } else {
            let holder = soon(mutex.participants()).await.unwrap().remove(0);
            soon(client.delete(&holder, -1)).await.unwrap();
            ended(&znode).await;
            assert!(!runs(&worker), "the worker has outlived znode");
        }
        terminal.shows("end 0").await;
    }
}

/// A process has an empty environment during its `exec`. This worker prolongs that state: it gets
/// its environment back only when SIGKILL has ended the `sleep` that holds its pipe open. It does
/// not have the descriptor of `znode` either. The environment of `cat` stays empty, so `cat` must
/// neither be killed nor keep the lock held.
#[tokio::test]
async fn orphan_that_is_recognised_late_is_killed_before_the_release() {
    let fixture = Fixture::start().await;
    let mutex = Mutex::new(&fixture.client().await, "/l");
    let line = r#"export WORKER='echo $$; exec > /dev/null; read _ <&3; exec env "$@" sleep 60'
        SCRIPT='trap "" TERM; exec {ZNODE_LOCK_FD}>&-; echo "script $$ $PPID."
            marks="ZNODE_LOCK_PID=$ZNODE_LOCK_PID ZNODE_LOCK_TOKEN=$ZNODE_LOCK_TOKEN"
            sleep 60 | { exec 3<&0; echo "worker $(env -i sh -c "$WORKER" sh $marks &)."; }'
        "$ZNODE" lock --grace 100ms /l -- bash -c "$SCRIPT" | env -i cat; echo end $?; read"#;
    let mut terminal = Terminal::start(&fixture, line);
    let [znode, _, worker] = terminal.processes().await;

    signal(znode.parse().unwrap(), "-KILL");
    let _guard = soon(mutex.lock()).await.unwrap();
    assert!(!runs(&worker), "the worker runs while another client has the lock");
    terminal.shows("end 0").await;
}

#[tokio::test]
async fn waiting_command_names_the_holder_on_a_terminal() {
    let fixture = Fixture::start().await;
    for (kind, message) in [
        ("lock /a", r#"waiting for the lock "/a", which is held by "ann\u{1b}""#),
        ("lock --permits=1 /b", r#"waiting for the lock "/b", which is held by "ann\u{1b}""#),
        ("elect /c", r#"waiting to lead "/c"; the leader is "ann\u{1b}""#),
    ] {
        let mut arguments: Vec<&str> = kind.split(' ').collect();
        arguments.extend(["--id", "ann\x1b", "--", "sh", "-c", "echo; exec sleep 60"]);
        let mut holder = Running::start(fixture.program(&arguments));
        holder.line().await;
        let line = format!("stty tostop; \"$ZNODE\" {kind} -- echo runs; read");
        let mut terminal = Terminal::start(&fixture, &line);
        terminal.shows(message).await;
        holder.signal("-TERM");
        terminal.shows("runs").await;
    }
}

#[tokio::test]
async fn transfers_show_their_progress_on_a_terminal() {
    let fixture = Fixture::start().await;
    soon(fixture.client().await.create("/a", "", CreateMode::Persistent)).await.unwrap();
    let line = "\"$ZNODE\" export /a | \"$ZNODE\" import /b; \"$ZNODE\" diff /a /b; echo end $?";
    let mut terminal = Terminal::start(&fixture, line);
    for text in ["exporting: ", "checking [", "writing [", "1 created", "comparing: ", "end 0"] {
        terminal.shows(text).await;
    }
}

#[tokio::test]
async fn check_announces_its_writes_on_a_terminal() {
    let fixture = Fixture::start().await;
    let mut terminal = Terminal::start(&fixture, "\"$ZNODE\" check --requests 7; read");
    terminal.shows("sending 7 test writes through each server, to nodes /znode-check-").await;
    terminal.shows("1 servers").await;
}

#[tokio::test]
async fn adopted_processes_do_not_stay_as_zombies() {
    let fixture = Fixture::start().await;
    let line = r#""$ZNODE" lock /l -- sh -c '(sleep 600 & echo "orphan $!."); read line'"#;
    let mut terminal = Terminal::start(&fixture, line);
    terminal.shows("orphan ").await;
    let orphan = terminal.shows(".").await;
    signal(orphan.parse().unwrap(), "-KILL");
    until(|| state(&orphan).is_none()).await;
}

#[tokio::test]
async fn terminal_shows_why_the_cooldown_skips_a_command() {
    let fixture = Fixture::start().await;
    fixture.ok(&["lock", "--cooldown", "1h", "/l", "--", "true"]).await;

    let mut terminal =
        Terminal::start(&fixture, "\"$ZNODE\" lock --cooldown 1h /l -- false; echo $?.");
    terminal.shows("skipping the command: a run under the lock \"/l\" has succeeded").await;
    terminal.shows("anyway").await;
    assert_eq!(terminal.shows(".").await.trim(), "0");
}
