//! One connection of a proxy: forwards bytes in both directions, and delays or drops them as the
//! rules say.

use std::io;
use std::pin::pin;
use std::time::Duration;

use futures::future::try_join;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::frames::Frames;
use super::rules::{Rules, Triggers};

/// The maximum number of bytes in one read.
const CHUNK_LEN: usize = 16 * 1024;
/// The maximum number of chunks in transit in one direction. When it is reached, the sender must
/// wait.
const CHUNKS_MAX: usize = 64;
/// With a limited bandwidth, data is written in this many pieces a second.
const PIECES_PER_SECOND: u32 = 100;
/// How much time a link with a limited bandwidth makes up for, because timers fire late. After a
/// longer interruption, such as a stall, the data that has waited must not arrive in a burst.
const CATCH_UP_MAX: Duration = Duration::from_millis(20);

/// Forwards bytes until the server closes the connection, it breaks, or the proxy cuts it.
/// `initial_rules` are those at the time when the connection was accepted; a higher count of cuts
/// or resets ends the connection.
pub(super) async fn connection(
    mut client: TcpStream,
    mut server: TcpStream,
    initial_rules: &Rules,
    rules: watch::Receiver<Rules>,
    triggers: &Triggers,
) {
    for stream in [&client, &server] {
        // Without this, Nagle's algorithm would delay small frames in addition to the configured
        // latency.
        stream.set_nodelay(true).ok();
    }

    let (mut client_in, client_out) = client.split();
    let (mut server_in, server_out) = server.split();
    let requests = async {
        if forward(&mut client_in, server_out, rules.clone(), None).await.is_err() {
            // The client learns from the other direction that the server has closed.
            copy(&mut client_in, &mut sink()).await.ok();
        }
        Ok(())
    };
    let replies = async {
        match forward(&mut server_in, client_out, rules.clone(), Some(triggers)).await {
            // The connection stays open until the client closes it.
            Ok(Close::Lost) => Ok(()),
            // The error ends the other direction, too.
            Ok(Close::Delivered | Close::Cut) => Err(()),
            // The client is gone, but its last requests may still be on their way.
            Err(_) => copy(&mut server_in, &mut sink()).await.map(drop).map_err(drop),
        }
    };

    let is_reset = tokio::select! {
        biased;
        is_reset = wait_for_cut(rules.clone(), initial_rules) => is_reset,
        // A client that has closed only its half of the connection still gets its replies.
        _ = try_join(requests, replies) => false,
    };

    // A socket that does not linger sends a reset when it is dropped.
    if is_reset {
        for stream in [&client, &server] {
            stream.set_zero_linger().ok();
        }
    }
}

/// Waits until the proxy cuts or resets its connections, or is dropped. Returns `true` for a reset.
async fn wait_for_cut(mut rules: watch::Receiver<Rules>, initial: &Rules) -> bool {
    let is_cut = |rules: &Rules| rules.cuts != initial.cuts || rules.resets != initial.resets;
    rules.wait_for(is_cut).await.is_ok_and(|rules| rules.resets != initial.resets)
}

/// How one direction has ended.
#[derive(Debug, PartialEq, Eq)]
enum Close {
    /// The sender's close has reached the receiver.
    Delivered,
    /// The sender's close was dropped, as its data would have been.
    Lost,
    /// A trigger has closed the connection.
    Cut,
}

/// Forwards the data of one direction until its sender closes the connection, or until a trigger
/// closes it. `triggers` is set for data from the server, which is then examined frame by frame.
async fn forward(
    from: impl AsyncRead + Unpin,
    to: impl AsyncWrite + Unpin,
    rules: watch::Receiver<Rules>,
    triggers: Option<&Triggers>,
) -> io::Result<Close> {
    let (queue, queued) = mpsc::channel(CHUNKS_MAX);
    let mut writing = pin!(write_chunks(to, queued, rules.clone(), triggers));
    tokio::select! {
        biased;
        // A trigger has closed the connection. The server may have nothing more to send, so the
        // read may never end.
        written = &mut writing => written,
        () = read_chunks(from, queue, rules) => writing.await,
    }
}

/// Reads chunks of data, and adds each to the queue with the time at which it must be written. The
/// last chunk is empty: the sender has closed or reset the connection.
#[expect(clippy::disallowed_methods, reason = "this is a shell: delays are by the clock")]
async fn read_chunks(
    mut from: impl AsyncRead + Unpin,
    queue: mpsc::Sender<(Instant, Vec<u8>)>,
    rules: watch::Receiver<Rules>,
) {
    let mut buffer = vec![0; CHUNK_LEN];
    loop {
        let len = from.read(&mut buffer).await.unwrap_or(0);
        let due = Instant::now() + rules.borrow().latency;
        // A send error means that the other side has closed the connection.
        if queue.send((due, buffer[..len].to_vec())).await.is_err() || len == 0 {
            return;
        }
    }
}

/// Writes each chunk at its time, or later and in pieces if the rules say so.
async fn write_chunks(
    mut to: impl AsyncWrite + Unpin,
    mut queued: mpsc::Receiver<(Instant, Vec<u8>)>,
    mut rules: watch::Receiver<Rules>,
    triggers: Option<&Triggers>,
) -> io::Result<Close> {
    let mut frames = Frames::default();
    let mut pacer = Pacer::default();
    // TCP delivers nothing behind a gap.
    let mut has_gap = false;

    while let Some((due, chunk)) = queued.recv().await {
        sleep_until(due).await;
        let mut rest = &chunk[..];
        while !rest.is_empty() {
            let bytes_per_second = rules.borrow().bytes_per_second;
            let len = pacer.next_piece(rest.len(), due, bytes_per_second).await;
            let (piece, later) = rest.split_at(len);
            rest = later;

            let is_half_open = after_stall(&mut rules).await?.half_open;
            let Some(triggers) = triggers else {
                // Requests arrive even on a half-open link.
                to.write_all(piece).await?;
                continue;
            };
            has_gap |= is_half_open;
            if has_gap {
                continue;
            }

            let (forwarded, is_cut) = frames.filter(piece, triggers);
            to.write_all(&forwarded).await?;
            if is_cut {
                to.flush().await?;
                return Ok(Close::Cut);
            }
        }
    }

    // The sender has closed the connection. Its close is stalled or lost as data would be.
    let is_half_open = after_stall(&mut rules).await?.half_open;
    if has_gap || (is_half_open && triggers.is_some()) {
        return Ok(Close::Lost);
    }
    to.write_all(frames.held()).await?;
    to.shutdown().await.map(|()| Close::Delivered)
}

/// Waits until data may flow, and returns the rules then. Fails if the proxy was dropped.
async fn after_stall(rules: &mut watch::Receiver<Rules>) -> io::Result<Rules> {
    let current = rules.wait_for(|rules| !rules.stalled).await.map_err(io::Error::other)?;
    Ok(current.clone())
}

/// Spreads the data of one direction evenly over time.
#[derive(Default)]
struct Pacer {
    /// The time at which the last piece has passed the link.
    passed: Option<Instant>,
}

impl Pacer {
    /// Waits until the next piece of `len` bytes has passed the link, and returns the length of the
    /// piece. The bytes have been waiting since `due`.
    #[expect(clippy::disallowed_methods, reason = "this is a shell: delays are by the clock")]
    async fn next_piece(&mut self, len: usize, due: Instant, per_second: Option<u32>) -> usize {
        let Some(per_second) = per_second else { return len };
        let len = len.min(per_second.div_ceil(PIECES_PER_SECOND).max(1) as usize);

        let now = Instant::now();
        // The piece enters the link when it is due and the previous one has passed.
        let earliest = due.max(now.checked_sub(CATCH_UP_MAX).unwrap_or(now));
        let began = self.passed.map_or(earliest, |passed| passed.max(earliest));
        let passed = began + Duration::from_secs(len as u64) / per_second.max(1);
        self.passed = Some(passed);

        if passed > now {
            sleep_until(passed).await;
        }
        len
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::io::duplex;
    use tokio::net::TcpListener;
    use tokio::time::timeout;

    use super::*;

    /// Returns a frame that consists only of the header of a reply.
    fn reply(xid: u8) -> Vec<u8> {
        [&[0, 0, 0, 16, 0, 0, 0, xid][..], &[0; 12]].concat()
    }

    /// The server sends nothing after the lost reply.
    #[tokio::test(start_paused = true)]
    async fn connection_is_closed_as_soon_as_a_reply_is_lost() {
        let (_faults, rules) = watch::channel(Rules::default());
        let triggers = Triggers::default();
        triggers.lose_next_reply();
        let ((mut server, from), (to, mut client)) = (duplex(64), duplex(64));
        server.write_all(&[reply(0), reply(1)].concat()).await.unwrap();
        let forwarding = forward(from, to, rules, Some(&triggers));
        let ended = timeout(Duration::from_secs(1), forwarding).await;
        assert_eq!(ended.expect("the connection is still open").unwrap(), Close::Cut);
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, reply(0), "the first frame is the connect response");
    }

    /// Returns both ends of a TCP connection.
    async fn socket_pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        (near, listener.accept().await.unwrap().0)
    }

    /// The proxy writes replies all the time, and so notices at once that the client is gone.
    #[tokio::test]
    async fn delayed_request_arrives_although_its_client_has_exited() {
        let latency = Duration::from_millis(100);
        let slow = Rules { latency, bytes_per_second: Some(10_000), ..Rules::default() };
        let (_faults, rules) = watch::channel(slow.clone());
        let ((mut client, from_client), (to_server, mut server)) =
            (socket_pair().await, socket_pair().await);

        let exiting = async move {
            client.read_u8().await.unwrap();
            client.write_all(b"close").await.unwrap();
        };
        let serving = async move {
            server.write_all(&reply(1).repeat(500)).await.unwrap();
            let mut received = Vec::new();
            server.read_to_end(&mut received).await.ok();
            received
        };
        let triggers = Triggers::default();
        let forwarding = connection(from_client, to_server, &slow, rules, &triggers);
        let ((), received, ()) = tokio::join!(exiting, serving, forwarding);
        assert_eq!(received, b"close");
    }

    /// Returns a frame with this many bytes, including its length.
    fn long_reply(len: u32) -> Vec<u8> {
        let mut frame = [(len - 4).to_be_bytes(), 1_u32.to_be_bytes()].concat();
        frame.resize(len as usize, 0);
        frame
    }

    /// Sends data and ends the stream. Returns how many bytes have arrived after each of `count`
    /// intervals of 100 ms. `after_first` changes the rules after the first interval.
    async fn arrivals(
        data: &[u8],
        bytes_per_second: u32,
        triggers: Option<&Triggers>,
        count: usize,
        after_first: fn(&mut Rules),
    ) -> Vec<usize> {
        let limited = Rules { bytes_per_second: Some(bytes_per_second), ..Rules::default() };
        let (faults, rules) = watch::channel(limited);
        let (to, mut receiver) = duplex(data.len());
        let counting = async {
            let (mut received, mut counts) = (Vec::new(), Vec::new());
            for _ in 0..count {
                let interval = Duration::from_millis(100);
                let _ = timeout(interval, receiver.read_to_end(&mut received)).await;
                counts.push(received.len());
                faults.send_modify(after_first);
            }
            assert!(data.starts_with(&received));
            counts
        };
        tokio::select! {
            counts = counting => counts,
            () = async { _ = forward(data, to, rules, triggers).await; pending().await } => vec![],
        }
    }

    #[tokio::test(start_paused = true)]
    async fn bytes_flow_evenly_in_both_directions_at_any_bandwidth() {
        let triggers = Triggers::default();
        for rate in [1_000, 200_000, 20_000_000] {
            for triggers in [None, Some(&triggers)] {
                let counts = arrivals(&long_reply(rate / 2), rate, triggers, 4, |_| {}).await;
                for (tenths, count) in (1..).zip(&counts) {
                    let expected = rate as usize / 10 * tenths;
                    assert!(count.abs_diff(expected) <= rate as usize / 50, "{rate}: {counts:?}");
                }
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn changed_rules_apply_to_data_that_is_on_its_way() {
        let data = long_reply(10_000);
        let healed = arrivals(&data, 1_000, None, 2, |rules| *rules = Rules::default()).await;
        assert_eq!(healed[1], data.len());
        let stalled = arrivals(&data, 1_000, None, 3, |rules| rules.stalled = true).await;
        assert!(stalled[0] > 0 && stalled[1] == stalled[2], "{stalled:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn last_frame_before_a_cut_arrives_whole() {
        let triggers = Triggers::default();
        triggers.cut_after(1);
        let data = [long_reply(150), reply(2)].concat();
        assert_eq!(arrivals(&data, 1_000, Some(&triggers), 2, |_| {}).await[1], 150);
    }

    /// The reply to `isro` is shorter than the length of a frame. The second chunk of the TLS
    /// record begins with bytes that could be such a length.
    #[tokio::test(start_paused = true)]
    async fn data_without_frames_is_not_held_back() {
        let tls = [&[0x17, 3, 3, 0x40][..], &[1; CHUNK_LEN]].concat();
        for data in [&b"rw"[..], &tls] {
            let counts = arrivals(data, u32::MAX, Some(&Triggers::default()), 1, |_| {}).await;
            assert_eq!(counts, [data.len()]);
        }
    }
}
