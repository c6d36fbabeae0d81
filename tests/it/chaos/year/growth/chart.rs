//! Draws the measurements as an SVG, with one small chart for each quantity.

use std::collections::BTreeMap;

use super::{Quantity, Series};

const N_COLUMNS: usize = 3;

/// The size of one chart with its labels, in pixels.
const WIDTH: usize = 320;
const HEIGHT: usize = 180;

/// The corners of the plot in a chart.
const LEFT: u64 = 60;
const RIGHT: u64 = 300;
const TOP: u64 = 35;
const BOTTOM: u64 = 150;

pub(super) fn draw(all: &BTreeMap<Quantity, Series>) -> String {
    let width = N_COLUMNS * WIDTH;
    let height = all.len().div_ceil(N_COLUMNS) * HEIGHT;
    let mut svg = format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" font-family="sans-serif" font-size="11">
<rect width="{width}" height="{height}" fill="white"/>
"#
    );

    for (i, (quantity, series)) in all.iter().enumerate() {
        let x = i % N_COLUMNS * WIDTH;
        let y = i / N_COLUMNS * HEIGHT;
        let chart = draw_chart(*quantity, series);
        svg += &format!("<g transform=\"translate({x} {y})\">\n{chart}</g>\n");
    }
    svg + "</svg>\n"
}

/// Both axes start at zero, so that a level line looks level.
fn draw_chart(quantity: Quantity, series: &Series) -> String {
    let last_day = u64::from(series[series.len() - 1].0);
    let highest = series.iter().map(|(_, value)| *value).max().unwrap().max(1);

    let mut points = String::new();
    let mut dots = String::new();
    for (day, value) in series {
        let x = LEFT + (RIGHT - LEFT) * u64::from(*day) / last_day;
        let y = BOTTOM - (BOTTOM - TOP) * value / highest;
        points += &format!("{x},{y} ");
        dots += &format!(r#"<circle cx="{x}" cy="{y}" r="2.5" fill="steelblue"/>"#);
    }

    format!(
        r#"<text x="{LEFT}" y="20" font-weight="bold">{quantity:?}</text>
<path d="M{LEFT} {TOP}V{BOTTOM}H{RIGHT}" fill="none" stroke="gray"/>
<text x="{LEFT}" y="{TOP}" dx="-5" dy="4" text-anchor="end">{highest}</text>
<text x="{LEFT}" y="{BOTTOM}" dx="-5" dy="4" text-anchor="end">0</text>
<text x="{RIGHT}" y="{BOTTOM}" dy="15" text-anchor="end">day {last_day}</text>
<polyline points="{points}" fill="none" stroke="steelblue" stroke-width="2"/>
{dots}
"#
    )
}
