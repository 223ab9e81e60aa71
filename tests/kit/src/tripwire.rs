//! Injects a panic into production code that has no hook for one, by panicking when that code updates a gauge.

use std::sync::atomic::{AtomicU32, Ordering};

use metrics::{
    Counter, Gauge, Histogram, Key, KeyName, LocalRecorderGuard, Metadata, Recorder, SharedString, Unit,
};

/// Makes code on this thread panic when it updates a given gauge, until dropped. This includes tasks on a
/// single-threaded runtime.
pub struct Tripwire {
    wire: &'static Wire,
    _guard: LocalRecorderGuard<'static>,
}

struct Wire {
    gauge: &'static str,
    panics: u32,
    touches: AtomicU32,
}

impl Tripwire {
    /// Makes the first `panics` updates of `gauge` panic.
    pub fn at(gauge: &'static str, panics: u32) -> Self {
        let touches = AtomicU32::new(0);
        // It lives as long as its test program: a guard cannot lie beside what it borrows.
        let wire: &'static Wire = Box::leak(Box::new(Wire {
            gauge,
            panics,
            touches,
        }));
        Self {
            wire,
            _guard: metrics::set_default_local_recorder(wire),
        }
    }

    /// Whether the gauge was updated again after the last panic.
    pub fn is_passed(&self) -> bool {
        self.wire.touches.load(Ordering::SeqCst) > self.wire.panics
    }
}

impl Recorder for Wire {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        let trips = key.name() == self.gauge && self.touches.fetch_add(1, Ordering::SeqCst) < self.panics;
        assert!(!trips, "the tripwire at `{}`", self.gauge);
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}
