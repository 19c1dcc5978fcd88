//! Tests the tables, the escaping and the screen on one example report.

use std::sync::Arc;

use proto::kelsonpb::{UsageFigures, UsageReport, UsageRow};
use ratatui::Terminal;
use ratatui::backend::TestBackend;
use ratatui::buffer::Buffer;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::style::Color;
use serde_json::Value;

use crate::screen::draw::{Palette, draw};
use crate::screen::state::{Exit, State};
use crate::text::width;
use crate::*;

const MIB: u64 = 1 << 20;
const HOSTILE: &str = "a\x1b[2J\r\n\x7f\u{9b}\u{202e}\u{2066}z";

fn figures(objects: u64, live_mib: u64, writes_per_second: f64) -> Option<UsageFigures> {
    Some(UsageFigures {
        objects: Some(objects),
        live_bytes: Some(live_mib * MIB),
        history_bytes: Some(2 * live_mib * MIB),
        writes_per_second: Some(writes_per_second),
        growth_bytes: Some(0),
    })
}

fn row(kind: &str, part: &str, figures: Option<UsageFigures>, most_writes_by: &str) -> UsageRow {
    let (kind, part, most_writes_by) = (kind.into(), part.into(), most_writes_by.into());
    UsageRow { kind, part, figures, most_writes_by, ..UsageRow::default() }
}

fn client(kind: &str, client: &str, rate: f64) -> UsageRow {
    let figures = Some(UsageFigures { writes_per_second: Some(rate), ..UsageFigures::default() });
    UsageRow { client: client.into(), ..row(kind, "", figures, "") }
}

fn example() -> Reading {
    let report = UsageReport {
        db_size_in_use_bytes: 3200 * MIB as i64,
        quota_bytes: 8192 * MIB as i64,
        growth_seconds: 3600,
        total: figures(420_000, 1000, 100.0),
        kinds: vec![
            row("pods", "", figures(3000, 300, 2.0), "kubelet"),
            row("events", "", figures(412_903, 610, 5.0), "kubelet"),
            row("leases", "", figures(512, 1, 90.0), "flooder"),
            row("/service/main/", "", figures(5, 0, 3.0), ""),
        ],
        namespaces: vec![row("", "shop", figures(2100, 201, 91.0), "flooder")],
        parts: vec![
            row("pods", "shop", figures(2000, 200, 1.0), "kubelet"),
            row("leases", "shop", figures(100, 1, 90.0), "flooder"),
        ],
        keys: vec![UsageRow {
            key: "/registry/leases/shop/lock".into(),
            ..row("leases", "shop", figures(1, 0, 90.0), "flooder")
        }],
        writers: vec![UsageRow { writer: "flooder".into(), ..row("", "", figures(100, 1, 90.0), "") }],
        kinds_by_writer: vec![UsageRow {
            writer: "flooder".into(),
            ..row("leases", "", figures(100, 1, 90.0), "")
        }],
        clients: vec![client("", "patroni", 2.0), client("", "cron", 1.0)],
        kinds_by_client: vec![
            client("/service/main/", "cron", 1.0),
            client("/service/main/", "patroni", 2.0),
        ],
        ..UsageReport::default()
    };
    Reading { report: Some(report), ..Reading::default() }
}

/// Returns a reading in which every text is `name`.
fn named(name: &str) -> Reading {
    let (key, writer, client) = (name.to_owned().into(), name.into(), name.into());
    let rows = vec![UsageRow { key, writer, client, ..row(name, name, figures(1, 1, 1.0), name) }];
    let mut reading = example();
    let report = reading.report.as_mut().unwrap();
    for table in [
        &mut report.kinds,
        &mut report.namespaces,
        &mut report.keys,
        &mut report.writers,
        &mut report.clients,
    ] {
        table.extend(rows.clone());
    }
    Reading { notes: vec![name.into()], progress: Some(name.into()), error: Some(name.into()), ..reading }
}

fn table(reading: &Reading, by: By) -> Table {
    Table::new(reading, &View { by, ..View::default() }, Sort::Notable)
}

fn names(table: &Table) -> Vec<&str> {
    table.rows.iter().map(|row| &row.name[..]).collect()
}

fn state(reading: Reading) -> State {
    State::new(Arc::new(reading), View::default(), Sort::Notable)
}

fn buffer(state: &mut State, (columns, lines): (u16, u16), palette: &Palette) -> Buffer {
    let mut terminal = Terminal::new(TestBackend::new(columns, lines)).unwrap();
    terminal.draw(|frame| draw(frame, state, palette)).unwrap();
    terminal.backend().buffer().clone()
}

fn screen(state: &mut State, size: (u16, u16)) -> String {
    let buffer = buffer(state, size, &Palette::COLOURED);
    let line =
        |y| (0..size.0).map(|x| buffer[(x, y)].symbol()).collect::<String>().trim_end().to_owned() + "\n";
    (0..size.1).map(line).collect()
}

fn press(state: &mut State, keys: &str) {
    for key in keys.chars() {
        let code = match key {
            '\n' => KeyCode::Enter,
            '\x1b' => KeyCode::Esc,
            key => KeyCode::Char(key),
        };
        assert_eq!(state.press(code.into()), None);
    }
}

#[test]
fn a_small_flooding_row_is_printed_first_and_the_rest_is_other() {
    let reading = example();
    assert_eq!(
        print::text(&reading, &table(&reading, By::Kind)),
        "\
in use 3.1 of 8.0 GiB   live 1.0 GiB   history 2.0 GiB   100 writes/s
KIND            OBJECTS     LIVE  HISTORY  WRITES/S  LAST HOUR  MOST WRITES BY
leases              512  1.0 MiB  2.0 MiB      90.0          0  flooder
events          412,903  610 MiB  1.2 GiB       5.0          0  kubelet
pods              3,000  300 MiB  600 MiB       2.0          0  kubelet
/service/main/        5        0        0       3.0          0  patroni
other             3,580   89 MiB  178 MiB         0          0  –
"
    );
    let mut short = table(&reading, By::Kind);
    short.truncate(1);
    assert_eq!((names(&short), short.other()), (vec!["leases"], figures(419_488, 999, 10.0)));
}

#[test]
fn estimates_are_marked_and_unknown_figures_stay_unknown() {
    let reading = example();
    let text = print::text(&reading, &table(&reading, By::Client));
    let words: Vec<Vec<&str>> = text.lines().skip(2).map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(words[0], ["patroni", "–", "–", "–", "~2.0", "–"]);
    assert_eq!(words[2], ["other", "–", "–", "–", "~97.0", "–"]);
    let sampled = Reading { origin: Origin::Sample, ..reading };
    assert!(print::text(&sampled, &table(&sampled, By::Kind)).contains("412,903  ~610 MiB"));
    assert_eq!(table(&sampled, By::Kind).to_json()["estimated"], serde_json::json!(["live_bytes"]));
}

#[test]
fn sizes_have_at_most_three_digits() {
    let sizes = [1, 999, 1000, 10_189, 1023 * 1024, u64::MAX].map(figures::size);
    assert_eq!(sizes, ["1 B", "999 B", "1.0 KiB", "10 KiB", "1.0 MiB", "16777216 TiB"]);
    assert_eq!([-2048, 0, 5].map(figures::growth), ["-2.0 KiB", "0", "+5 B"]);
}

#[test]
fn every_view_that_a_row_opens_can_be_named_by_its_pairs() {
    let reading = example();
    let mut views = By::ALL.map(|by| View { by, ..View::default() }).to_vec();
    while let Some(view) = views.pop() {
        assert_eq!(View::from_pairs(view.scope.pairs().chain([("by", view.by.name())])), Some(view.clone()));
        views.extend(Table::new(&reading, &view, Sort::Name).rows.into_iter().filter_map(|row| row.open));
    }
    assert_eq!(View::from_pairs([("by", "writer"), ("namespace", "shop")]), None);
}

#[test]
fn a_scope_without_by_is_broken_down_into_its_parts() {
    let by = |by, kind, namespace| crate::options::view(by, kind, namespace).map(|view| view.by);
    assert_eq!(by(None, None, Some("shop")), Ok(By::Kind));
    assert_eq!(by(None, Some("pods"), None), Ok(By::Namespace));
    assert_eq!(by(None, Some("pods"), Some("shop")), Ok(By::Key));
    assert!(by(Some("kinds"), None, None).unwrap_err().starts_with("--by must"));
    assert!(by(Some("kind"), Some("pods"), None).unwrap_err().starts_with("--kind needs"));
    assert!(by(Some("writer"), None, Some("shop")).unwrap_err().starts_with("--namespace needs"));
}

#[test]
fn a_misspelt_kind_is_told_from_a_kind_without_listed_parts() {
    let remark = |kind| {
        let view = crate::options::view(None, Some(kind), None).unwrap();
        Table::new(&example(), &view, Sort::Name).remark.unwrap()
    };
    assert!(
        remark("Event").contains("no row of this name") && remark("events").starts_with("Only the largest")
    );
}

#[test]
fn a_full_store_gets_a_warning_and_free_pages_count_only_on_etcd() {
    let mut reading = example();
    reading.report.as_mut().unwrap().db_size_bytes = 8192 * MIB as i64;
    assert_eq!(reading.quota_warning(), None);
    let sampled = Reading { origin: Origin::Sample, ..reading.clone() };
    assert!(screen(&mut state(sampled), (80, 24)).contains("The database file is at 100 % of its quota"));
    reading.report.as_mut().unwrap().db_size_in_use_bytes = 7800 * MIB as i64;
    assert!(reading.quota_warning().unwrap().starts_with("The store is at 95 %"));
    reading.report.as_mut().unwrap().quota_bytes = 0;
    assert_eq!(reading.quota_warning(), None);
}

#[test]
fn no_control_character_reaches_any_output() {
    assert_eq!(escape(b"a\\\x1b\xff\xe2\x80\xae\xc3\xa9"), r"a\\\x1b\xff\u{202e}é");
    let reading = named(HOSTILE);
    let is_clean = |text: &str| !text.contains(['\x1b', '\r', '\x7f', '\u{9b}', '\u{202e}', '\u{2066}']);
    for (by, key) in By::ALL.into_iter().zip(["1", "2", "3", "4", "5"]) {
        let (table, mut state) = (table(&reading, by), state(reading.clone()));
        press(&mut state, key);
        let listed = screen(&mut state, (200, 24));
        press(&mut state, "/[2J\n\n");
        let opened = screen(&mut state, (200, 24));
        for text in [print::text(&reading, &table), print::json(&reading, &table), listed, opened] {
            assert!(is_clean(&text) && text.contains(r"\u{202e}"), "{text:?}");
        }
    }
    let json: Value = serde_json::from_str(&print::json(&reading, &table(&reading, By::Writer))).unwrap();
    assert_eq!(json["rows"][1]["open"]["writer"], HOSTILE);
}

#[test]
fn wide_characters_keep_the_columns_aligned() {
    let reading = named("設定/設定/設定/設定/設定/設定/設定/設定/設定/設定/設定/設定/");
    let text = print::text(&reading, &table(&reading, By::Client));
    assert!(text.lines().skip(1).all(|line| width(line) == width(text.lines().nth(1).unwrap())), "{text}");
    let mut state = state(reading);
    press(&mut state, "5");
    for columns in [59, 60] {
        let buffer = buffer(&mut state, (columns, 24), &Palette::PLAIN);
        let end = |y| (0..columns).rfind(|x| buffer[(*x, y)].symbol() != " ");
        assert!((4..8).all(|y| end(y) == end(3)), "{buffer:?}");
    }
}

#[test]
fn enter_descends_and_escape_returns() {
    let mut state = state(example());
    let mut after = |keys| {
        press(&mut state, keys);
        let (table, selected) = state.table();
        format!("{}: {} at {selected}", table.view.scope.describe(), names(&table).join(" "))
    };
    assert_eq!(after("\n"), "kind leases: shop at 0");
    assert_eq!(after("\n\n"), "kind leases, namespace shop: /registry/leases/shop/lock at 0");
    assert_eq!(after("\x1b4"), "kind leases: flooder at 0");
    assert_eq!(after("\x1bjj\n\x1b"), ": leases events pods /service/main/ at 2");
    assert_eq!(after("2\n"), "namespace shop: leases pods at 0");
    assert_eq!(after("4\n"), "writer flooder: leases at 0");
    assert_eq!(after("5\n"), "client patroni: /service/main/ at 0");
    assert_eq!(after("1o"), ": events pods leases /service/main/ at 0");
    assert_eq!(after("nG"), ": /service/main/ events leases pods at 3");
    assert_eq!(after("n/KUBE\n"), ": events pods at 0");
    assert_eq!(after("\x1b/q\nj\n"), ":  at 0");
    assert_eq!(state.press(KeyCode::Char('q').into()), Some(Exit::Quit));
    press(&mut state, "/");
    assert_eq!(state.press(KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL)), Some(Exit::Quit));
}

#[test]
fn the_selection_follows_its_row_and_a_pause_holds_the_figures() {
    let mut state = state(example());
    press(&mut state, "j ");
    let mut calm = example();
    calm.report.as_mut().unwrap().kinds[2].figures = figures(512, 1, 0.0);
    let calm = Arc::new(calm);
    assert!(!state.update(calm.clone()) && screen(&mut state, (80, 24)).contains("paused"));
    assert_eq!(state.table().1, 1);
    press(&mut state, " ");
    assert!(state.update(calm.clone()) && !state.update(calm));
    assert_eq!((state.table().1, names(&state.table().0)[0]), (0, "events"));
}

#[test]
fn a_small_screen_scrolls_and_keeps_the_flooder() {
    let mut state = state(example());
    assert_eq!(
        screen(&mut state, (44, 8)),
        "\
in use 3.1 of 8.0 GiB   100 writes/s
 1 kind  2  3  4  5

KIND            WRITES/S  MOST WRITES BY
leases              90.0  flooder
events               5.0  kubelet
other                  0  –
q quit  ? help  Enter open  Esc back
"
    );
    press(&mut state, "hG");
    let text = screen(&mut state, (44, 8));
    assert!(
        text.contains("HISTORY") && text.contains("/service/main/") && !text.contains("events"),
        "{text}"
    );
}

#[test]
fn every_size_and_mode_can_be_drawn() {
    for reading in [Reading::default(), named(HOSTILE)] {
        let mut state = state(reading);
        for keys in ["G", "?", "x/a", "\n3"] {
            press(&mut state, keys);
            for size in [(0, 0), (1, 1), (2, 30), (12, 5), (30, 2), (250, 6)] {
                buffer(&mut state, size, &Palette::COLOURED);
            }
        }
    }
}

#[test]
fn the_plain_palette_has_no_colours() {
    let mut state = state(named("name"));
    let mut is_plain =
        |palette| buffer(&mut state, (120, 24), palette).content.iter().all(|cell| cell.fg == Color::Reset);
    assert!(is_plain(&Palette::PLAIN) && !is_plain(&Palette::COLOURED));
}
