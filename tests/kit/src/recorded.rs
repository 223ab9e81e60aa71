//! Captures the metrics recorded on a test's thread, in the Prometheus text format.

use metrics::LocalRecorderGuard;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};

/// Records this thread's metrics until dropped. This includes tasks on a single-threaded runtime.
pub struct Recorded {
    recorder: &'static PrometheusRecorder,
    _guard: LocalRecorderGuard<'static>,
}

impl Recorded {
    /// Starts recording.
    pub fn begin() -> Self {
        // It lives as long as its test program, which costs some kilobytes: a guard cannot lie beside what it borrows.
        let recorder: &'static PrometheusRecorder =
            Box::leak(Box::new(PrometheusBuilder::new().build_recorder()));
        Self {
            recorder,
            _guard: metrics::set_default_local_recorder(recorder),
        }
    }

    /// Asserts that the rendered metrics contain `line`, which is a series and its value.
    #[track_caller]
    pub fn check(&self, line: &str) {
        let page = self.recorder.handle().render();
        assert!(
            page.lines().any(|known| known == line),
            "`{line}` is missing in\n{page}"
        );
    }
}
