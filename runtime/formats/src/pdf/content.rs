//! Runs the text operators of a page's content streams.
//!
//! The interpreter of `pdf-extract` is not used: it ignores the operators `'` and `"`, misplaces and misdecodes text in forms,
//! parses images as content, and panics on many colour spaces.

use std::collections::HashMap;
use std::ptr;

use anthill_contracts::job::document::SkipReason;
use pdf_extract::{Dictionary, Document, Object, Stream};

use super::field;
use super::file::{self, PdfPage, child, get, items, numbers};
use super::font::Font;
use super::fragment::{Fragment, Fragments, GlyphPlacement};
use super::token::{PdfTokenizer, Token};
use crate::limits::{ByteBudget, Result};

/// Maximum nesting depth of forms.
const FORM_DEPTH_MAX: usize = 16;

/// The number of bytes charged to the budget for each execution of a stream, in addition to its size, so that
/// repeating a tiny form is not free.
const STREAM_COST: usize = 2048;

type Matrix = [f64; 6];

const IDENTITY: Matrix = [1.0, 0.0, 0.0, 1.0, 0.0, 0.0];

pub(super) struct PdfPageContent {
    pub(super) fragments: Vec<Fragment>,
    /// The number of glyphs whose text is unknown.
    pub(super) unmapped: usize,
    /// In square points.
    pub(super) image_area: f64,
    /// Whether the page has invisible text, such as an OCR layer.
    pub(super) has_text_layer: bool,
    pub(super) is_incomplete: bool,
}

#[derive(Clone, Copy)]
struct GraphicsState {
    transform: Matrix,
    text: Matrix,
    line: Matrix,
    font: Option<usize>,
    size: f64,
    letter_spacing: f64,
    word_spacing: f64,
    stretch: f64,
    leading: f64,
    /// Whether text is not drawn, as in the text layer of a scan.
    is_invisible: bool,
}

const INITIAL: GraphicsState = GraphicsState {
    transform: IDENTITY,
    text: IDENTITY,
    line: IDENTITY,
    font: None,
    size: 1.0,
    letter_spacing: 0.0,
    word_spacing: 0.0,
    stretch: 1.0,
    leading: 0.0,
    is_invisible: false,
};

pub(super) struct Interpreter<'a> {
    document: &'a Document,
    budget: &'a mut ByteBudget,
    fonts: Vec<Font>,
    font_indexes: HashMap<*const Dictionary, usize>,
    /// Whether each PDF form may show text or images. A form that cannot, such as a repeated logo, is unpacked only once.
    relevant_forms: HashMap<*const Stream, bool>,
    open_forms: Vec<*const Stream>,
    fragments: Fragments,
    unmapped: usize,
    image_area: f64,
    has_text_layer: bool,
    is_incomplete: bool,
}

impl<'a> Interpreter<'a> {
    pub(super) fn new(document: &'a Document, budget: &'a mut ByteBudget) -> Self {
        Self {
            document,
            budget,
            fonts: Vec::new(),
            font_indexes: HashMap::new(),
            relevant_forms: HashMap::new(),
            open_forms: Vec::new(),
            fragments: Fragments::default(),
            unmapped: 0,
            image_area: 0.0,
            has_text_layer: false,
            is_incomplete: false,
        }
    }

    pub(super) fn read_page(&mut self, page: PdfPage<'a>) -> Result<PdfPageContent> {
        (self.fragments, self.unmapped, self.image_area) = Default::default();
        (self.open_forms, self.is_incomplete) = Default::default();
        let mut bytes = Vec::new();
        for part in items(self.document, page.dictionary, b"Contents") {
            bytes.extend(self.unpack(part.as_stream().ok())?);
            bytes.push(b'\n');
        }
        self.run(&bytes, page.resources, INITIAL)?;
        // The values of form fields and typed comments.
        for annotation in items(self.document, page.dictionary, b"Annots") {
            if let Object::Dictionary(annotation) = annotation {
                self.read_annotation(annotation, page.resources)?;
            }
        }
        Ok(PdfPageContent {
            fragments: std::mem::take(&mut self.fragments).finish(),
            unmapped: self.unmapped,
            image_area: self.image_area,
            has_text_layer: std::mem::take(&mut self.has_text_layer),
            is_incomplete: self.is_incomplete,
        })
    }

    fn read_annotation(
        &mut self,
        annotation: &'a Dictionary,
        resources: Option<&'a Dictionary>,
    ) -> Result<()> {
        let [left, y, right, top] = numbers(self.document, annotation, b"Rect")[..] else {
            return Ok(());
        };
        let value = field::value(self.document, annotation);
        let shows_value = value.is_some() && !field::is_formatted(self.document, annotation);
        let before = self.fragments.glyphs;
        if let Some(appearances) = child(self.document, annotation, b"AP")
            .filter(|_| !shows_value && !field::is_hidden(self.document, annotation))
            && let Some(Object::Stream(form)) = get(self.document, appearances, b"N")
        {
            let transform = translate(IDENTITY, left, y);
            self.draw_xobject(form, resources, GraphicsState { transform, ..INITIAL })?;
        }
        if let Some(text) = value.filter(|_| self.fragments.glyphs == before) {
            self.budget.spend(text.len())?;
            let size = (top - y).abs().clamp(1.0, 10.0);
            self.fragments.add_value(Fragment {
                text: crate::text::one_line(&text),
                left: left.min(right),
                right: left.max(right),
                y: y.max(top) - size,
                size,
            });
        }
        Ok(())
    }

    /// Unpacks a stream. One that is missing or damaged is empty, and makes the page incomplete.
    fn unpack(&mut self, stream: Option<&Stream>) -> Result<Vec<u8>> {
        let bytes = match stream.map(file::unpack) {
            None | Some(Err(SkipReason::Damaged)) => {
                self.is_incomplete = true;
                Vec::new()
            }
            Some(other) => other?,
        };
        self.budget.spend(STREAM_COST + bytes.len())?;
        Ok(bytes)
    }

    fn run(
        &mut self,
        bytes: &[u8],
        resources: Option<&'a Dictionary>,
        mut state: GraphicsState,
    ) -> Result<()> {
        let document = self.document;
        let resource = |kind: &[u8], name: &[u8]| get(document, child(document, resources?, kind)?, name);
        let mut saved = Vec::new();
        let mut operands = Vec::new();
        let mut tokens = PdfTokenizer::new(bytes);
        while let Some(token) = tokens.next() {
            let Token::Operator(operator) = token else {
                operands.push(token);
                continue;
            };
            match (operator, &operands[..]) {
                (b"q", _) => saved.push(state),
                (b"Q", _) => state = saved.pop().unwrap_or(state),
                (b"Tf", [.., Token::Name(name), Token::Number(size)]) => {
                    state.font = self.load_font(resource(b"Font", name))?;
                    state.size = *size;
                }
                (b"Tj" | b"TJ" | b"'" | b"\"", _) => {
                    state.apply(operator, &operands);
                    self.show_text(
                        &operands[if operator == b"\"" {
                            2.min(operands.len())
                        } else {
                            0
                        }..],
                        &mut state,
                    );
                }
                (b"ID", _) => {
                    tokens.skip_image();
                    self.image_area += area(state.transform);
                }
                (b"Do", [.., Token::Name(name)]) => {
                    if let Some(Object::Stream(stream)) = resource(b"XObject", name) {
                        self.draw_xobject(stream, resources, state)?;
                    }
                }
                _ => state.apply(operator, &operands),
            }
            operands.clear();
        }
        Ok(())
    }

    fn load_font(&mut self, object: Option<&Object>) -> Result<Option<usize>> {
        let Some(Object::Dictionary(dictionary)) = object else {
            return Ok(None);
        };
        let key = ptr::from_ref(dictionary);
        if !self.font_indexes.contains_key(&key) {
            self.fonts
                .push(Font::load(self.document, dictionary, self.budget)?);
            self.font_indexes.insert(key, self.fonts.len() - 1);
        }
        Ok(self.font_indexes.get(&key).copied())
    }

    fn draw_xobject(
        &mut self,
        stream: &'a Stream,
        resources: Option<&'a Dictionary>,
        mut state: GraphicsState,
    ) -> Result<()> {
        if stream.dict.has(b"Width") {
            self.image_area += area(state.transform);
            return Ok(());
        }
        let key = ptr::from_ref(stream);
        if self.relevant_forms.get(&key) == Some(&false) || self.open_forms.contains(&key) {
            return Ok(());
        }
        if self.open_forms.len() == FORM_DEPTH_MAX {
            self.is_incomplete = true;
            return Ok(());
        }
        let bytes = self.unpack(Some(stream))?;
        let has = |operator: &[u8; 2]| crate::kind::contains(&bytes, operator);
        if !*self
            .relevant_forms
            .entry(key)
            .or_insert_with(|| bytes.is_empty() || [b"BT", b"Do", b"BI"].into_iter().any(has))
        {
            return Ok(());
        }
        if let Ok(matrix) = numbers(self.document, &stream.dict, b"Matrix").try_into() {
            state.transform = product(matrix, state.transform);
        }
        self.open_forms.push(key);
        self.run(
            &bytes,
            child(self.document, &stream.dict, b"Resources").or(resources),
            state,
        )?;
        self.open_forms.pop();
        Ok(())
    }

    fn show_text(&mut self, operands: &[Token], state: &mut GraphicsState) {
        let Some(font) = state.font.and_then(|index| self.fonts.get_mut(index)) else {
            self.is_incomplete = true;
            return;
        };
        // Positions are measured along and across the text's direction, so rotated pages need no special case.
        let [xx, xy, yx, yy, x, y] = product(state.text, state.transform);
        let scale = xx.hypot(xy);
        let cos = xx / scale;
        let sin = xy / scale;
        let start = x * cos + y * sin;
        let unit = scale * state.stretch;
        let mut place = GlyphPlacement {
            left: start,
            right: start,
            y: y * cos - x * sin,
            size: (state.size * (yy * cos - yx * sin)).abs(),
            tracking: state.letter_spacing * unit,
            is_rough: state.is_invisible || !font.has_widths,
        };
        self.has_text_layer |= state.is_invisible;
        self.fragments.start_string();
        let mut offset = 0.0;
        for operand in operands {
            let mut rest = match operand {
                Token::String(string) => &string[..],
                Token::Number(adjustment) => {
                    offset -= adjustment / 1000.0 * state.size;
                    continue;
                }
                _ => continue,
            };
            while !rest.is_empty() {
                let (glyph, length) = font.next_glyph(rest);
                place.left = start + offset * unit;
                offset += glyph.width * state.size;
                place.right = start + offset * unit;
                offset += state.letter_spacing
                    + if length == 1 && rest[0] == b' ' {
                        state.word_spacing
                    } else {
                        0.0
                    };
                match &glyph.text {
                    Some(text) => self.fragments.add(text, &place),
                    None => self.unmapped += 1,
                }
                rest = &rest[length..];
            }
        }
        state.text = translate(state.text, offset * state.stretch, 0.0);
    }
}

impl GraphicsState {
    fn apply(&mut self, operator: &[u8], operands: &[Token]) {
        use Token::Number;
        match (operator, operands) {
            (
                b"cm" | b"Tm",
                &[
                    ..,
                    Number(xx),
                    Number(xy),
                    Number(yx),
                    Number(yy),
                    Number(x),
                    Number(y),
                ],
            ) => {
                if operator == b"cm" {
                    self.transform = product([xx, xy, yx, yy, x, y], self.transform);
                } else {
                    self.start_line([xx, xy, yx, yy, x, y]);
                }
            }
            (b"BT", _) => self.start_line(IDENTITY),
            (b"Td" | b"TD", &[.., Number(x), Number(y)]) => {
                if operator == b"TD" {
                    self.leading = -y;
                }
                self.start_line(translate(self.line, x, y));
            }
            (b"T*" | b"'" | b"\"", _) => {
                if let [Number(word), Number(letter), Token::String(_)] = *operands {
                    self.word_spacing = word;
                    self.letter_spacing = letter;
                }
                self.start_line(translate(self.line, 0.0, -self.leading));
            }
            (b"Tr", &[.., Number(mode)]) => self.is_invisible = (mode - 3.0).abs() < 0.5,
            (b"Tc", &[.., Number(value)]) => self.letter_spacing = value,
            (b"Tw", &[.., Number(value)]) => self.word_spacing = value,
            (b"Tz", &[.., Number(value)]) => self.stretch = value / 100.0,
            (b"TL", &[.., Number(value)]) => self.leading = value,
            _ => {}
        }
    }

    const fn start_line(&mut self, matrix: Matrix) {
        self.line = matrix;
        self.text = matrix;
    }
}

fn product(first: Matrix, then: Matrix) -> Matrix {
    let turned = |x: f64, y: f64| [x * then[0] + y * then[2], x * then[1] + y * then[3]];
    let [across, up, origin] = [
        turned(first[0], first[1]),
        turned(first[2], first[3]),
        turned(first[4], first[5]),
    ];
    [
        across[0],
        across[1],
        up[0],
        up[1],
        origin[0] + then[4],
        origin[1] + then[5],
    ]
}

fn translate(matrix: Matrix, x: f64, y: f64) -> Matrix {
    product([1.0, 0.0, 0.0, 1.0, x, y], matrix)
}

fn area(matrix: Matrix) -> f64 {
    (matrix[0] * matrix[3] - matrix[1] * matrix[2]).abs()
}
