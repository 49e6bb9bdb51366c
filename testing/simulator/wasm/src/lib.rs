//! The simulator as a WebAssembly module, for a browser or Node.js.
//!
//! It contains the unchanged cores and simulation. The interface uses only numbers and text in the module's memory, so
//! it needs no generated bindings. The host can open a run by its RNG seed, advance it slice by slice and read its
//! digest. It can also request a trace (`coterie_simulator::trace`).
#![allow(unsafe_code, reason = "exported functions need `no_mangle`; there is no other unsafe code")]

use std::cell::RefCell;

use coterie_simulator::check::checker::Checker;
use coterie_simulator::check::report::Violation;
use coterie_simulator::invariants;
use coterie_simulator::plan::Plan;
use coterie_simulator::sim::Simulation;
use coterie_simulator::sink::Sink;
use coterie_simulator::trace::TraceScript;

/// The state of the open simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// The run has not finished.
    Running = 0,
    /// The run finished without a violation.
    Passed = 1,
    /// The run violated an invariant, or no simulation is open.
    Failed = 2,
}

thread_local! {
    static OPEN: RefCell<Option<Simulation>> = const { RefCell::new(None) };
    /// The buffer through which the host passes scripts and reads traces.
    static TEXT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Opens the simulation for an RNG seed, and discards any open one.
// On other targets, an export of this name would replace the C library's `open`.
#[cfg_attr(target_family = "wasm", unsafe(no_mangle))]
pub extern "C" fn open(rng_seed: u64) {
    let sim = Simulation::new(Plan::generate(rng_seed), Checker::new(invariants::all()), Sink::discard());
    OPEN.with_borrow_mut(|open| *open = Some(sim));
}

/// Advances the open simulation by at most 250 ms. Returns 0 if it continues, 1 if it finished without a violation, and
/// 2 after a violation or if none is open.
#[unsafe(no_mangle)]
pub extern "C" fn run_slice() -> u32 {
    OPEN.with_borrow_mut(|open| {
        let progress = match open.as_mut().map(Simulation::run_slice) {
            Some(Ok(())) if open.as_ref().is_some_and(Simulation::is_finished) => Progress::Passed,
            Some(Ok(())) => Progress::Running,
            Some(Err(Violation { .. })) | None => Progress::Failed,
        };
        if progress == Progress::Failed {
            *open = None;
        }
        progress as u32
    })
}

/// Closes the open simulation and returns its digest, or 0 if none is open.
#[unsafe(no_mangle)]
pub extern "C" fn digest() -> u64 {
    OPEN.with_borrow_mut(|open| open.take().map_or(0, |sim| sim.report().digest))
}

/// Resizes the text buffer to `len` bytes, and returns the address at which the host writes.
#[unsafe(no_mangle)]
pub extern "C" fn room(len: usize) -> *mut u8 {
    TEXT.with_borrow_mut(|text| {
        *text = vec![0; len];
        text.as_mut_ptr()
    })
}

/// Returns the address of the text buffer.
#[unsafe(no_mangle)]
pub extern "C" fn text() -> *const u8 {
    TEXT.with_borrow(Vec::as_ptr)
}

/// Runs the script in the text buffer, replaces it with the trace, and returns the trace's length. An invalid script or
/// a violation produces a line that starts with `!`.
#[unsafe(no_mangle)]
pub extern "C" fn film() -> usize {
    let input = TEXT.take();
    let script = String::from_utf8_lossy(&input).parse::<TraceScript>();
    let write_line = |line: &str| TEXT.with_borrow_mut(|text| text.extend([line.as_bytes(), b"\n"].concat()));
    match script.map(|script| script.trace(write_line)) {
        Ok(Ok(())) => {}
        Ok(Err(violation)) => write_line(&format!("! {violation}")),
        Err(problem) => write_line(&format!("! {problem}")),
    }
    TEXT.with_borrow(Vec::len)
}
