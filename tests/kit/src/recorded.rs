//! What is counted on the thread of a test, as Prometheus would read it.

use metrics::LocalRecorderGuard;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusRecorder};

/// Records the metrics of this thread until it is dropped. The tasks of a runtime with one thread are on it as well.
pub struct Recorded {
    recorder: &'static PrometheusRecorder,
    _guard: LocalRecorderGuard<'static>,
}

impl Recorded {
    /// Begins to record.
    pub fn begin() -> Self {
        // It lives as long as its test program, which costs some kilobytes: a guard cannot lie beside what it borrows.
        let recorder: &'static PrometheusRecorder =
            Box::leak(Box::new(PrometheusBuilder::new().build_recorder()));
        Self {
            recorder,
            _guard: metrics::set_default_local_recorder(recorder),
        }
    }

    /// Checks that a line of the page is there: a series with its value.
    #[track_caller]
    pub fn check(&self, line: &str) {
        let page = self.recorder.handle().render();
        assert!(
            page.lines().any(|known| known == line),
            "`{line}` is missing in\n{page}"
        );
    }
}
