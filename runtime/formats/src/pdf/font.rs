//! The text and width of each code of a font.
//!
//! `pdf-extract` knows the encodings, font programs and standard metrics, but reloads each font on each page.
//! It is therefore run only once per font, on a generated page that shows all 256 codes.

use std::cell::OnceCell;
use std::collections::{BTreeMap, HashMap};
use std::panic::{self, AssertUnwindSafe};
use std::rc::Rc;

use anthill_contracts::job::document::SkipReason;
use encoding_rs::Encoding;
use pdf_extract::{Dictionary, Document, MediaBox, Object, OutputDev, OutputError, Stream, Transform};

use super::cmap::{self, CharacterMap};
use super::file::{self, child, get, items, number, numbers};
use crate::limits::{ByteBudget, Result};

/// Width in em of a glyph for which the font specifies none.
const WIDTH_DEFAULT: f64 = 0.5;

/// Parts of the names of predefined CJK character maps, and the encodings that their codes are in.
const CJK_ENCODINGS: [(&str, &Encoding); 9] = [
    ("UCS2", encoding_rs::UTF_16BE),
    ("UTF16", encoding_rs::UTF_16BE),
    ("RKSJ", encoding_rs::SHIFT_JIS),
    ("GBK", encoding_rs::GBK),
    ("GBpc", encoding_rs::GBK),
    ("GB-", encoding_rs::GBK),
    ("B5", encoding_rs::BIG5),
    ("KSC", encoding_rs::EUC_KR),
    ("EUC", encoding_rs::EUC_JP),
];

#[derive(Clone)]
pub(super) struct Glyph {
    /// `None` if the font does not map the glyph to text.
    pub(super) text: Option<Rc<str>>,
    /// In em.
    pub(super) width: f64,
}

enum FontEncoding {
    /// Single-byte codes. Holds the font entries that determine the encoding, and the glyph table, which is
    /// built on first use.
    Simple(Dictionary, OnceCell<Vec<Glyph>>),
    Identity,
    Mapped(CharacterMap),
    Encoded(&'static Encoding),
}

pub(super) struct Font {
    codes: FontEncoding,
    to_unicode: CharacterMap,
    /// Maps a range's first glyph id to its last id and the width of its glyphs.
    widths: BTreeMap<u32, (u32, f64)>,
    default_width: f64,
    /// Whether the file states the widths. Otherwise they may be guessed.
    pub(super) has_widths: bool,
    bytes: Vec<Option<Glyph>>,
    wide: HashMap<u32, Glyph>,
}

impl Font {
    pub(super) fn load(
        document: &Document,
        dictionary: &Dictionary,
        budget: &mut ByteBudget,
    ) -> Result<Self> {
        let mut unpack = |parent: &Dictionary, key: &[u8]| {
            let stream = get(document, parent, key).and_then(|it| it.as_stream().ok());
            match stream.map(file::unpack) {
                Some(Ok(bytes)) => budget.spend(bytes.len()).map(|()| Some(bytes)),
                Some(Err(SkipReason::Damaged)) | None => Ok(None),
                Some(Err(other)) => Err(other),
            }
        };
        let mut font = Self {
            codes: FontEncoding::Identity,
            to_unicode: CharacterMap::parse(&unpack(dictionary, b"ToUnicode")?.unwrap_or_default()),
            widths: BTreeMap::new(),
            default_width: 1.0,
            has_widths: dictionary.has(b"Widths") || dictionary.has(b"DescendantFonts"),
            bytes: vec![None; 256],
            wide: HashMap::new(),
        };
        if let Some(Object::Dictionary(descendant)) = items(document, dictionary, b"DescendantFonts").first()
        {
            font.load_composite_widths(document, descendant);
            let name = String::from_utf8_lossy(get_name(document, dictionary, b"Encoding"));
            if let Some(map) = unpack(dictionary, b"Encoding")? {
                font.codes = FontEncoding::Mapped(CharacterMap::parse(&map));
            } else if let Some((_, encoding)) = CJK_ENCODINGS.iter().find(|(part, _)| name.contains(part)) {
                font.codes = FontEncoding::Encoded(encoding);
            }
            return Ok(font);
        }
        let scale = numbers(document, dictionary, b"FontMatrix")
            .first()
            .map_or(0.001, |it| it.abs());
        let first = get(document, dictionary, b"FirstChar").and_then(id).unwrap_or(0);
        let widths = (first..=255).zip(numbers(document, dictionary, b"Widths"));
        font.widths = widths
            .map(|(code, width)| (code, (code, width * scale)))
            .collect();
        let mut reduced = reduce_font(document, dictionary);
        // Without a named encoding, the built-in encoding of the font program applies.
        if let Some(descriptor) = child(document, dictionary, b"FontDescriptor")
            && get_name(document, &reduced, b"Encoding").is_empty()
        {
            let mut programs = Dictionary::new();
            for key in ["FontFile", "FontFile3"] {
                if let Some(program) = unpack(descriptor, key.as_bytes())? {
                    programs.set(
                        key,
                        Stream::new(Dictionary::from_iter([("Subtype", "Type1C".into())]), program),
                    );
                }
            }
            reduced.set("FontDescriptor", programs);
        }
        font.codes = FontEncoding::Simple(reduced, OnceCell::new());
        Ok(font)
    }

    /// Returns the first glyph of a non-empty string, and the length of its code.
    pub(super) fn next_glyph(&mut self, string: &[u8]) -> (&Glyph, usize) {
        let length = match &self.codes {
            FontEncoding::Simple(..) => 1,
            FontEncoding::Identity => 2,
            FontEncoding::Mapped(map) => map.code_length(string[0]).unwrap_or(2),
            FontEncoding::Encoded(encoding) => {
                let is_whole = |code: &[u8]| !encoding.decode_without_bom_handling(code).1;
                (1..=4)
                    .find(|&length| string.get(..length).is_some_and(is_whole))
                    .unwrap_or(2)
            }
        };
        let bytes = &string[..length.min(string.len())];
        if let [byte] = *bytes {
            let glyph = self.bytes[usize::from(byte)]
                .take()
                .unwrap_or_else(|| self.decode(bytes));
            return (self.bytes[usize::from(byte)].insert(glyph), 1);
        }
        let code = cmap::code_from_bytes(bytes);
        if !self.wide.contains_key(&code) {
            self.wide.insert(code, self.decode(bytes));
        }
        (&self.wide[&code], bytes.len())
    }

    fn decode(&self, bytes: &[u8]) -> Glyph {
        let code = cmap::code_from_bytes(bytes);
        let text = self
            .to_unicode
            .get(code)
            .map(|units| String::from_utf16_lossy(&units).into());
        let width = |id: u32| {
            self.widths
                .range(..=id)
                .next_back()
                .filter(|(_, it)| id <= it.0)
                .map(|(_, it)| it.1)
        };
        let (text, width) = match &self.codes {
            FontEncoding::Simple(font, glyphs) => {
                let probed = || glyphs.get_or_init(|| probe_glyphs(font)).get(code as usize);
                let width = width(code).or_else(|| Some(probed()?.width).filter(|&width| width > 0.0));
                (
                    text.or_else(|| probed()?.text.clone()),
                    width.or(Some(WIDTH_DEFAULT)),
                )
            }
            FontEncoding::Identity => (text, width(code)),
            FontEncoding::Mapped(map) => (
                text,
                width(
                    map.get(code)
                        .and_then(|id| id.first().copied())
                        .map_or(code, u32::from),
                ),
            ),
            FontEncoding::Encoded(encoding) => {
                let decoded = encoding.decode_without_bom_handling(bytes).0;
                let width = decoded.is_ascii().then_some(WIDTH_DEFAULT);
                (text.or_else(|| Some(decoded.into())), width)
            }
        };
        Glyph {
            text: text.filter(|text| {
                !text
                    .chars()
                    .any(|it| it == '\u{FFFD}' || it.is_control() && !it.is_whitespace())
            }),
            width: width.unwrap_or(self.default_width),
        }
    }

    fn load_composite_widths(&mut self, document: &Document, font: &Dictionary) {
        self.default_width = get(document, font, b"DW")
            .and_then(number)
            .map_or(1.0, |it| it / 1000.0);
        let em = |width: &Object| number(width).unwrap_or(0.0) / 1000.0;
        let mut items = items(document, font, b"W").into_iter();
        while let Some((first, second)) = items.next().and_then(id).zip(items.next()) {
            if let Object::Array(widths) = second {
                self.widths.extend(
                    (first..=u32::MAX)
                        .zip(widths)
                        .map(|(id, width)| (id, (id, em(width)))),
                );
            } else if let Some(range) = id(second).zip(items.next().map(em)) {
                self.widths.insert(first, range);
            }
        }
    }
}

fn id(object: &Object) -> Option<u32> {
    object.as_i64().ok()?.try_into().ok()
}

fn get_name<'a>(document: &'a Document, dictionary: &'a Dictionary, key: &[u8]) -> &'a [u8] {
    get(document, dictionary, key)
        .and_then(|it| it.as_name().ok())
        .unwrap_or_default()
}

/// Returns the standard font with the same metrics.
fn standard_name(name: &[u8]) -> &[u8] {
    match name {
        b"TimesNewRoman" | b"TimesNewRomanPSMT" => b"Times-Roman",
        b"Arial" | b"ArialMT" => b"Helvetica",
        b"CourierNew" | b"CourierNewPSMT" => b"Courier",
        other => other,
    }
}

/// Copies a simple font's name and encoding, without references and without the values that the library panics on.
fn reduce_font(document: &Document, font: &Dictionary) -> Dictionary {
    let known = |parent: &Dictionary, key: &[u8]| {
        let name = get_name(document, parent, key);
        matches!(name, b"WinAnsiEncoding" | b"MacRomanEncoding").then(|| Object::Name(name.to_vec()))
    };
    let is_true_type = get_name(document, font, b"Subtype") == b"TrueType";
    let mut reduced = Dictionary::from_iter([
        ("Subtype", if is_true_type { "TrueType" } else { "Type1" }.into()),
        (
            "BaseFont",
            Object::Name(standard_name(get_name(document, font, b"BaseFont")).to_vec()),
        ),
    ]);
    if let Some(encoding) = child(document, font, b"Encoding") {
        let differences: Vec<Object> = items(document, encoding, b"Differences")
            .into_iter()
            .cloned()
            .collect();
        let mut copy = Dictionary::from_iter([("Differences", differences.into())]);
        if let Some(base) = known(encoding, b"BaseEncoding") {
            copy.set("BaseEncoding", base);
        }
        reduced.set("Encoding", copy);
    } else if let Some(name) = known(font, b"Encoding") {
        reduced.set("Encoding", name);
    }
    reduced
}

/// Returns the glyphs of all codes. If the library fails on the font program, this retries without it.
fn probe_glyphs(font: &Dictionary) -> Vec<Glyph> {
    let mut font = font.clone();
    let mut glyphs = show_all_codes(&font);
    if glyphs.len() < 256 && font.remove(b"FontDescriptor").is_some() {
        glyphs.extend(show_all_codes(&font).into_iter().skip(glyphs.len()));
    }
    glyphs
}

fn show_all_codes(font: &Dictionary) -> Vec<Glyph> {
    let dictionary = |key: &str, value: Object| Object::from(Dictionary::from_iter([(key, value)]));
    let codes: Vec<String> = (0..=255).map(|code| format!("{code:02x}")).collect();
    let content = format!("BT /F 1 Tf <{}> Tj ET", codes.concat());
    let mut document = Document::new();
    let content = document.add_object(Stream::new(Dictionary::new(), content.into_bytes()));
    let page = document.add_object(Dictionary::from_iter([
        ("Type", "Page".into()),
        ("MediaBox", vec![Object::Integer(0); 4].into()),
        ("Contents", content.into()),
        (
            "Resources",
            dictionary("Font", dictionary("F", font.clone().into())),
        ),
    ]));
    let pages = document.add_object(dictionary("Kids", vec![page.into()].into()));
    let catalog = document.add_object(dictionary("Pages", pages.into()));
    document.trailer.set("Root", catalog);
    let mut shown = GlyphCollector(Vec::new());
    // The glyphs collected before a failure are still valid.
    let _ = panic::catch_unwind(AssertUnwindSafe(|| {
        pdf_extract::output_doc(&document, &mut shown)
    }));
    shown.0
}

struct GlyphCollector(Vec<Glyph>);

type Outcome = Result<(), OutputError>;

impl OutputDev for GlyphCollector {
    fn output_character(&mut self, _: &Transform, width: f64, _: f64, _: f64, text: &str) -> Outcome {
        let text = Some(text.into());
        self.0.push(Glyph { text, width });
        Ok(())
    }

    fn begin_page(&mut self, _: u32, _: &MediaBox, _: Option<(f64, f64, f64, f64)>) -> Outcome {
        Ok(())
    }

    fn end_page(&mut self) -> Outcome {
        Ok(())
    }

    fn begin_word(&mut self) -> Outcome {
        Ok(())
    }

    fn end_word(&mut self) -> Outcome {
        Ok(())
    }

    fn end_line(&mut self) -> Outcome {
        Ok(())
    }
}
