//! Overloads this machine's processors.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// Spinning threads per processor: twice what the machine can run, on top of the cluster's own work.
const SPINNERS: usize = 2;

/// Threads that keep every processor busy until this is dropped.
pub struct Spinners {
    stop: Arc<AtomicBool>,
    threads: Vec<thread::JoinHandle<()>>,
}

impl Spinners {
    /// Starts the threads.
    pub fn start() -> Self {
        let processors = thread::available_parallelism().map_or(1, usize::from);
        Self::of(processors * SPINNERS)
    }

    /// Starts this many threads.
    pub fn of(count: usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let spin = |_| {
            let stop = Arc::clone(&stop);
            thread::spawn(move || {
                while !stop.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            })
        };
        let threads = (0..count).map(spin).collect();
        Self { stop, threads }
    }
}

impl Drop for Spinners {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // A thread that only spins does not panic.
            let _ = thread.join();
        }
    }
}
