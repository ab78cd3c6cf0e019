//! Time series charts. They are rendered as SVG on the server, so they work without JavaScript.

use maud::{Markup, html};
use text::grouped;

use crate::format;
use crate::history::Series;

/// The chart width in SVG units. The browser scales the chart to the available width.
const WIDTH: f64 = 640.0;
/// The chart height in SVG units.
const HEIGHT: f64 = 140.0;
/// The minimum time span of the x-axis, in ms. It prevents the first few samples after startup from
/// being stretched across the whole chart.
const SPAN_MS_MIN: u64 = 10 * 60_000;
/// The maximum interval, in ms, between two samples that are connected by a line.
const GAP_MS: u64 = 150_000;

/// Renders a line chart. The legend shows the latest value of each series.
pub(crate) fn chart(title: &str, series: &[(&str, &Series)]) -> Markup {
    let times = || series.iter().flat_map(|(_, series)| series.iter());
    let values = || times().filter_map(|(_, value)| *value);
    let end = times().map(|(at, _)| *at).max().unwrap_or(0);
    let begin = times().map(|(at, _)| *at).min().unwrap_or(0).min(end.saturating_sub(SPAN_MS_MIN));
    let top = round_up(values().fold(0.0, f64::max));
    let x = |at: u64| (at - begin) as f64 / (end - begin).max(1) as f64 * WIDTH;
    let y = |value: f64| HEIGHT - value / top * HEIGHT;
    html! {
        figure .chart {
            figcaption {
                strong { (title) }
                @for (number, (name, series)) in series.iter().enumerate() {
                    " " span .legend {
                        span class=(format!("key line{number}")) aria-hidden="true" {} (name) " "
                        b { (format::rate(series.back().and_then(|(_, value)| *value))) }
                    }
                }
            }
            @if values().next().is_none() {
                p .quiet { "No data yet. The first samples appear within a minute." }
            } @else {
                div .plot {
                    span .top { (grouped(top as u64)) }
                    svg viewBox=(format!("0 -2 {WIDTH} {}", HEIGHT + 4.0)) preserveAspectRatio="none"
                        role="img" aria-label=(title) {
                        @for part in [0.0, 0.5, 1.0] {
                            line .grid x1="0" x2=(WIDTH) y1=(HEIGHT * part) y2=(HEIGHT * part) {}
                        }
                        @for (number, (_, series)) in series.iter().enumerate() {
                            path class=(format!("line line{number}")) d=(path(series, x, y)) {}
                        }
                    }
                    span .from { (format::clock(begin)) }
                    span .to { (format::clock(end)) }
                }
            }
        }
    }
}

/// Builds the SVG path of a series. Unknown values and intervals longer than `GAP_MS` break the
/// line.
fn path(series: &Series, x: impl Fn(u64) -> f64, y: impl Fn(f64) -> f64) -> String {
    let (mut path, mut last) = (String::new(), None);
    for (at, value) in series {
        let Some(value) = value else {
            last = None;
            continue;
        };
        let is_next = last.is_some_and(|last| at.saturating_sub(last) <= GAP_MS);
        let (command, x, y) = (if is_next { 'L' } else { 'M' }, x(*at), y(*value));
        // A short horizontal segment makes an isolated sample visible.
        let dot = if is_next { "" } else { "h0.1" };
        path.push_str(&format!("{command}{x:.1} {y:.1}{dot}"));
        last = Some(*at);
    }
    path
}

/// Rounds `value` up to the next number in the sequence 1, 2, 5, 10, 20, 50, ...
fn round_up(value: f64) -> f64 {
    let mut power = 1.0;
    loop {
        for step in [1.0, 2.0, 5.0] {
            if step * power >= value {
                return step * power;
            }
        }
        power *= 10.0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_samples_break_the_line() {
        let series = Series::from([(0, Some(1.0)), (10, Some(2.0)), (20, None), (30, Some(4.0))]);
        let drawn = path(&series, |at| at as f64, |value| value);
        assert_eq!(drawn, "M0.0 1.0h0.1L10.0 2.0M30.0 4.0h0.1");
        let series = Series::from([(0, Some(1.0)), (GAP_MS + 1, Some(2.0))]);
        assert_eq!(path(&series, |_| 0.0, |value| value).matches('M').count(), 2);
    }

    #[test]
    fn axis_maximum_is_rounded_up() {
        assert_eq!([0.0, 1.0, 3.2, 51.0, 100.0].map(round_up), [1.0, 1.0, 5.0, 100.0, 100.0]);
    }
}
