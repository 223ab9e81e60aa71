//! Splits a compound question into its parts: "how do they find it, and what keeps them there?"

use unicode_segmentation::UnicodeSegmentation as _;

/// Conjunctions that join two questions, in the languages whose function words are known.
const CONJUNCTIONS: &str = "and or but und oder aber et ou mais y e o pero ma ed en of maar и или но а";

/// Words that start a question, in the same languages.
const QUESTION_WORDS: &str = "what how why which who whom whose when where whether \
    was wie warum weshalb wieso welche welcher welches wer wen wem wann wo wodurch womit ob \
    que quoi comment pourquoi quel quelle quels quelles qui quand où \
    qué cómo por cuál cuáles quién quiénes cuándo dónde \
    che cosa come perché quale quali chi quando dove \
    como porquê qual quais quem onde \
    wat hoe waarom welk wie wanneer waar \
    что как почему какой какая какие кто когда где зачем";

/// Punctuation that ends a question.
const TERMINATORS: [char; 6] = ['?', '!', ';', '\u{ff1f}', '\u{ff01}', '\u{61f}'];

/// Returns the parts of a question in order. A simple question is its only part.
pub(super) fn split(question: &str) -> Vec<&str> {
    let mut cuts = vec![0];
    let words: Vec<(usize, &str)> = question.unicode_word_indices().collect();
    for (index, (at, word)) in words.iter().enumerate().skip(1) {
        let (before, last) = words[index - 1];
        let between = &question[before + last.len()..*at];
        let next = words.get(index + 1).map_or("", |(_, next)| *next);
        // Without a comma, the conjunction is inside one question: "when and where was it found?"
        let joined =
            between.contains(',') && is_one_of(word, CONJUNCTIONS) && is_one_of(next, QUESTION_WORDS);
        if joined || between.contains(TERMINATORS) {
            cuts.push(*at);
        }
    }
    cuts.push(question.len());
    cuts.windows(2)
        .map(|cut| question[cut[0]..cut[1]].trim())
        .collect()
}

fn is_one_of(word: &str, list: &str) -> bool {
    let word = word.to_lowercase();
    list.split_whitespace().any(|one| one == word)
}
