//! Runs windows against a model of one disk.

use std::collections::VecDeque;

use super::*;

const MIB: usize = 1 << 20;
const TICK: Duration = Duration::from_millis(1);
const SAMPLE_MS: u128 = 3000;
const WARM_UP: Duration = Duration::from_secs(30);
const MEASURED: Duration = Duration::from_secs(60);

fn nearby(held_bytes: u64) -> LightConnection {
    LightConnection {
        held_bytes,
        network_time: Duration::ZERO,
    }
}

/// The rates in MB/s of connections that share one disk. A load is a request size and a number of requests in flight.
fn rates(disk_mb_per_s: f64, sync: Duration, loads: &[(usize, usize)]) -> Vec<f64> {
    let mut windows = vec![Window::default(); loads.len()];
    let shared = Congestion::default();
    let mut rates = vec![0.0; loads.len()];
    let (mut queue, mut writing) = (VecDeque::new(), Vec::<(usize, Admitted)>::new());
    let (mut now, mut done) = (JournalProgress::default(), JournalProgress::default());
    while now.at < WARM_UP + MEASURED {
        now.at += TICK;
        if now.at.as_millis().is_multiple_of(SAMPLE_MS) {
            shared.set_light_connection(shared.take_lightest_bytes().map(nearby));
        }
        for (index, (window, &(bytes, count))) in windows.iter_mut().zip(loads).enumerate() {
            let wants_more = window.held_bytes < bytes * count;
            if wants_more && !window.is_full() && window.resume_at <= now.at {
                queue.push_back((index, window.admit(bytes, now)));
            }
        }
        if now.at < done.at {
            continue;
        }
        now.written_bytes = done.written_bytes;
        now.large_append_bytes = done.written_bytes;
        for (index, request) in writing.drain(..) {
            windows[index].complete(&request, now, &shared);
            if now.at > WARM_UP {
                rates[index] += request.size_bytes as f64 / 1e6 / MEASURED.as_secs_f64();
            }
        }
        let mut bytes = 0;
        while bytes < 4 * MIB
            && let Some(next) = queue.pop_front()
        {
            bytes += next.1.size_bytes;
            writing.push(next);
        }
        done.written_bytes += bytes as u64;
        done.at = now.at + sync + Duration::from_secs_f64(bytes as f64 / 1e6 / disk_mb_per_s);
    }
    rates
}

#[test]
fn connections_get_similar_shares_whatever_they_keep_in_flight() {
    let loads = [(MIB, 32), (MIB, 1), (100_000, 64), (100_000, 5)];
    for (disk, copies) in [(10.0, 3), (30.0, 6), (30.0, 20)] {
        let rates = rates(disk, TICK, &loads.repeat(copies));
        let share = disk / rates.len() as f64;
        let similar = share * 0.6..share * 1.6;
        assert!(rates.iter().all(|it| similar.contains(it)), "{rates:.2?}");
        assert!(rates.iter().sum::<f64>() > disk * 0.95, "{rates:.2?}");
    }
}

#[test]
fn the_disk_stays_busy_with_any_size_and_number_of_requests() {
    for bytes in [100_000, MIB, 16 * MIB] {
        for connections in [1, 2, 5, 12] {
            let rates = rates(30.0, TICK, &vec![(bytes, 64); connections]);
            assert!(rates.iter().sum::<f64>() > 28.0, "{bytes}: {rates:.2?}");
        }
    }
}

#[test]
fn latency_alone_does_not_close_a_window() {
    let rates = rates(1000.0, Duration::from_secs(1), &[(100_000, 320)]);
    assert!(rates[0] > 1.0, "{rates:.2?}");
}

/// The sizes of windows whose requests always take the given times.
fn sizes<const N: usize>(latencies_ms: [u64; N]) -> [usize; N] {
    let (mut windows, shared) = ([Window::default(); N], Congestion::default());
    for _ in 0..200 {
        for (window, latency_ms) in windows.iter_mut().zip(latencies_ms) {
            let now = JournalProgress {
                at: Duration::from_millis(latency_ms),
                written_bytes: 1 << 30,
                large_append_bytes: 1 << 30,
            };
            window.held_bytes = window.size_bytes;
            let request = window.admit(100_000, JournalProgress::default());
            window.complete(&request, now, &shared);
            window.size_bytes = window.size_bytes.min(64 * MIB);
        }
    }
    windows.map(|window| window.size_bytes)
}

#[test]
fn windows_stay_similar_if_their_latencies_differ_by_a_little_but_not_by_far() {
    let [quick, slow] = sizes([260, 380]);
    assert!(quick < slow * 5 / 4, "{quick} {slow}");
    let [fast, slow, ..] = sizes([5, 900, 900, 900]);
    assert!(fast > 8 * MIB && slow < MIB, "{fast} {slow}");
}

#[test]
fn entries_that_are_written_twice_may_wait_longer_but_not_without_limit() {
    let size_after = |seconds, large_append_bytes| {
        let (mut window, shared) = (Window::default(), Congestion::default());
        let now = JournalProgress {
            at: Duration::from_secs(seconds),
            written_bytes: 14_000_000,
            large_append_bytes,
        };
        // The first requests only set the node's average.
        for _ in 0..30 {
            window = Window::default();
            let request = window.admit(INITIAL_BYTES, JournalProgress::default());
            window.complete(&request, now, &shared);
        }
        window.size_bytes
    };
    assert!(size_after(1, 13_000_000) < INITIAL_BYTES);
    assert!(size_after(1, 0) > INITIAL_BYTES);
    assert!(size_after(4, 0) < INITIAL_BYTES);
}

#[test]
fn one_long_delay_causes_no_pause() {
    let mut window = Window::default();
    let request = window.admit(MIB, JournalProgress::default());
    let late = JournalProgress {
        at: Duration::from_secs(7 * 86_400),
        written_bytes: 1 << 40,
        large_append_bytes: 1 << 40,
    };
    let shared = Congestion::default();
    let earlier = RoundTrip::between(JournalProgress::default(), late, 16 * MIB);
    assert!(shared.of_usual_queue(&earlier) > 1.9);

    window.complete(&request, late, &shared);
    assert!(!window.is_full() && window.resume_at <= late.at);
}

#[test]
fn five_small_requests_in_flight_overtake_any_number_of_large_ones() {
    for heavy_count in [1, 3, 6, 12] {
        let mut loads = vec![(15_000, 5)];
        loads.extend(vec![(500_000, 16); heavy_count]);

        let rates = rates(10.0, TICK, &loads);
        assert!(rates[0] > 0.35, "{rates:.2?}");
        assert!(rates.iter().sum::<f64>() > 9.0, "{rates:.2?}");

        let share = 9.5 / heavy_count as f64;
        assert!(
            rates[1..].iter().all(|rate| *rate > 0.6 * share),
            "{rates:.2?}"
        );
    }
}

/// The size of a window whose connection keeps 1 MiB in flight, with a latency between the two allowed ones.
fn size_beside(light: Option<LightConnection>) -> usize {
    let mut window = Window::default();
    let shared = Congestion::default();
    shared.set_light_connection(light);

    let now = JournalProgress {
        at: Duration::from_millis(200),
        written_bytes: 1 << 30,
        large_append_bytes: 1 << 30,
    };
    for _ in 0..100 {
        let request = window.admit(MIB, JournalProgress::default());
        window.complete(&request, now, &shared);
    }
    window.size_bytes
}

#[test]
fn a_window_yields_neither_to_a_similar_connection_nor_because_of_the_network() {
    assert_eq!(size_beside(Some(nearby(75_000))), 150_000);
    assert!(size_beside(Some(nearby(800_000))) > MIB);
    assert_eq!(size_beside(Some(nearby(1 << 30))), size_beside(None));

    let distant = LightConnection {
        network_time: Duration::from_millis(150),
        ..nearby(75_000)
    };
    assert!(size_beside(Some(distant)) > MIB);
}

#[test]
fn only_a_connection_that_keeps_waiting_counts_as_busy() {
    for (pause_ms, expected) in [(5, Some(1000)), (300, None), (7 * 86_400_000, None)] {
        let mut window = Window::default();
        let shared = Congestion::default();
        let mut now = JournalProgress::default();
        for _ in 0..10 {
            now.at += Duration::from_millis(pause_ms);
            let request = window.admit(1000, now);
            now.at += Duration::from_millis(300);
            window.complete(&request, now, &shared);
        }

        assert_eq!(shared.take_lightest_bytes(), expected);
        assert_eq!(shared.take_lightest_bytes(), None);
    }
}
