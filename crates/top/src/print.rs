//! Renders one table as text or JSON.

use serde_json::Value;

use crate::columns::Grid;
use crate::reading::Reading;
use crate::table::Table;
use crate::text::escape_json;

pub fn text(reading: &Reading, table: &Table) -> String {
    let mut text = reading.summary().join("   ") + "\n";
    let scope = table.view.scope.describe();
    if !scope.is_empty() {
        text += &format!("{scope}\n");
    }
    text += &Grid::new(table).print();
    text.extend(table.remark.map(|remark| format!("{remark}\n")));
    text
}

pub fn json(reading: &Reading, table: &Table) -> String {
    let mut json = reading.to_json();
    if let (Value::Object(all), Value::Object(table)) = (&mut json, table.to_json()) {
        all.extend(table);
    }
    escape_json(&json.to_string()) + "\n"
}
