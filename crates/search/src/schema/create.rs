//! Parses the arguments of FT.CREATE and FT.ALTER, and generates them from a schema.

use super::{
    DEFINITION_BYTES_MAX, FIELDS_MAX, Field, KeyType, Language, PREFIXES_MAX, STOP_WORDS_MAX, Schema, TEXT_FIELDS_MAX,
};
use crate::arguments::{
    Arguments, check_limit, excerpt, is_keyword, keyword_of, lookup, refuse_unsupported, take_keyword, take_list,
    take_number, take_value,
};
use crate::resp::CommandError;
use crate::text::lowercase;

const UNSUPPORTED_OPTIONS: [&str; 5] = ["FILTER", "TEMPORARY", "NOOFFSETS", "NOFIELDS", "NOFREQS"];

impl Schema {
    /// Parses the arguments of FT.CREATE. `argv` starts with the index name.
    pub(crate) fn parse(argv: &[&[u8]]) -> Result<Schema, CommandError> {
        parse_create(argv)?.checked()
    }

    /// Returns the schema that results from FT.ALTER. `argv` holds the arguments after the index name.
    pub(crate) fn altered(&self, mut argv: &[&[u8]]) -> Result<Schema, CommandError> {
        check_size(argv)?;
        if take_keyword(&mut argv, "SKIPINITIALSCAN") {
            return Err(CommandError::unsupported("SKIPINITIALSCAN in FT.ALTER"));
        }
        if !take_keyword(&mut argv, "SCHEMA") {
            return Err(CommandError::coded("ALTER must be followed by SCHEMA"));
        }
        if !take_keyword(&mut argv, "ADD") {
            return Err(CommandError::coded("Unknown action passed to ALTER SCHEMA"));
        }
        let mut schema = self.clone();
        schema.add_fields(argv)?;
        schema.checked()
    }

    /// The arguments of an FT.CREATE that defines this index, from the index name on.
    pub(crate) fn arguments(&self) -> Vec<Vec<u8>> {
        let mut out = vec![self.name.clone(), "ON".into(), keyword_of(&KeyType::NAMES, self.key_type).into()];
        push_list(&mut out, "PREFIX", &self.prefixes);
        if self.language != Language::default() {
            out.extend(["LANGUAGE".into(), self.language.name().into()]);
        }
        if self.default_score != 1.0 {
            out.extend(["SCORE".into(), format!("{:?}", self.default_score).into()]);
        }
        let fields = [&self.score_field, &self.language_field, &self.payload_field];
        for (option, field) in ["SCORE_FIELD", "LANGUAGE_FIELD", "PAYLOAD_FIELD"].into_iter().zip(fields) {
            out.extend(field.iter().flat_map(|field| [option.into(), field.clone()]));
        }
        if let Some(stop_words) = &self.stop_words {
            push_list(&mut out, "STOPWORDS", stop_words);
        }
        if self.skips_initial_scan {
            out.push("SKIPINITIALSCAN".into());
        }
        if self.needs_maxtextfields() {
            out.push("MAXTEXTFIELDS".into());
        }
        out.push("SCHEMA".into());
        self.push_fields(0, &mut out);
        out
    }

    /// The arguments, after the index name, of the FT.ALTER that turns `older` into this schema. None if no FT.ALTER
    /// can do that.
    pub fn alter_arguments(&self, older: &Schema) -> Option<Vec<Vec<u8>>> {
        let (kept, added) = self.fields.split_at_checked(older.fields.len())?;
        if added.is_empty() || (Schema { fields: kept.to_vec(), ..self.clone() }) != *older {
            return None;
        }
        let mut out = vec!["SCHEMA".into(), "ADD".into()];
        self.push_fields(kept.len(), &mut out);
        Some(out)
    }

    /// Does RediSearch need the option MAXTEXTFIELDS for this many TEXT fields?
    pub(super) fn needs_maxtextfields(&self) -> bool {
        self.count_fields("TEXT") > 32
    }

    /// Converts the schema to FT.CREATE arguments and parses them again, which applies every limit and default.
    pub(super) fn reparsed(&self) -> Result<Schema, CommandError> {
        parse_create(&self.arguments().iter().map(Vec::as_slice).collect::<Vec<_>>())
    }

    /// Checks that the schema is reproduced by parsing its own FT.CREATE arguments. That must hold, because definitions
    /// are replicated as arguments.
    pub(super) fn checked(self) -> Result<Schema, CommandError> {
        if self.reparsed()? != self {
            return Err(CommandError::err("a field name is ambiguous with a keyword of the schema"));
        }
        Ok(self)
    }

    fn push_fields(&self, first: usize, out: &mut Vec<Vec<u8>>) {
        for field in &self.fields[first..] {
            field.push_arguments(out);
        }
    }

    fn add_fields(&mut self, mut args: Arguments<'_, '_>) -> Result<(), CommandError> {
        if args.is_empty() {
            return Err(CommandError::coded("Fields arguments are missing"));
        }
        while !args.is_empty() {
            let field = Field::parse(&mut args, self.key_type)?;
            if self.field(&field.name).is_some() {
                return Err(CommandError::DuplicateField(excerpt(&field.name).into()));
            }
            self.fields.push(field);
            check_limit(self.fields.len(), FIELDS_MAX, "fields")?;
        }
        check_limit(self.count_fields("TEXT"), TEXT_FIELDS_MAX, "TEXT fields")
    }
}

fn parse_create(mut args: Arguments<'_, '_>) -> Result<Schema, CommandError> {
    check_size(args)?;
    let mut schema = Schema {
        name: take_value(&mut args, "the index name")?.to_vec(),
        key_type: KeyType::Hash,
        prefixes: Vec::new(),
        language: Language::default(),
        default_score: 1.0,
        score_field: None,
        language_field: None,
        payload_field: None,
        stop_words: None,
        skips_initial_scan: false,
        fields: Vec::new(),
    };
    while !take_keyword(&mut args, "SCHEMA") {
        take_index_option(&mut schema, &mut args)?;
    }
    if schema.prefixes.is_empty() {
        schema.prefixes.push(Vec::new());
    }
    for field in schema.score_field.iter().chain(&schema.language_field) {
        super::field::check_identifier(field, schema.key_type)?;
    }
    schema.add_fields(args)?;
    Ok(schema)
}

fn take_index_option(schema: &mut Schema, args: &mut Arguments<'_, '_>) -> Result<(), CommandError> {
    let option = *args.split_off_first().ok_or(CommandError::coded("No schema found"))?;
    match &option.to_ascii_uppercase()[..] {
        b"ON" => {
            let name = take_value(args, "ON")?;
            schema.key_type = lookup(&KeyType::NAMES, name)
                .ok_or_else(|| CommandError::coded(format!("Invalid rule type: {}", excerpt(name))))?;
        }
        b"PREFIX" => {
            let prefixes = take_list(args, "PREFIX")?;
            check_limit(prefixes.len(), PREFIXES_MAX, "prefixes")?;
            schema.prefixes = prefixes.iter().map(|prefix| prefix.to_vec()).collect();
        }
        b"LANGUAGE" => schema.language = Language::parse(take_value(args, "LANGUAGE")?)?,
        b"SCORE" => {
            let score = take_number(args, "SCORE").ok().filter(|score| (0.0..=1.0).contains(score));
            schema.default_score = score.ok_or(CommandError::coded("Invalid score"))?;
        }
        b"SCORE_FIELD" => schema.score_field = Some(take_value(args, "SCORE_FIELD")?.to_vec()),
        b"LANGUAGE_FIELD" => schema.language_field = Some(take_value(args, "LANGUAGE_FIELD")?.to_vec()),
        b"PAYLOAD_FIELD" => schema.payload_field = Some(take_value(args, "PAYLOAD_FIELD")?.to_vec()),
        b"STOPWORDS" => {
            let words = take_list(args, "STOPWORDS")?;
            check_limit(words.len(), STOP_WORDS_MAX, "stop words")?;
            let mut words: Vec<_> = words.iter().map(|word| lowercase(word).into_owned()).collect();
            words.sort_unstable();
            words.dedup();
            schema.stop_words = Some(words);
        }
        b"SKIPINITIALSCAN" => schema.skips_initial_scan = true,
        b"MAXTEXTFIELDS" | b"NOHL" | b"ASYNC" => {}
        b"INDEXALL" => {
            let value = take_value(args, "INDEXALL")?;
            if !is_keyword(value, "ENABLE") && !is_keyword(value, "DISABLE") {
                return Err(CommandError::coded("INDEXALL must be followed by ENABLE or DISABLE"));
            }
        }
        _ => {
            refuse_unsupported(option, &UNSUPPORTED_OPTIONS)?;
            return Err(CommandError::coded(format!("Unknown argument `{}`", excerpt(option))));
        }
    }
    Ok(())
}

fn check_size(args: Arguments<'_, '_>) -> Result<(), CommandError> {
    check_limit(args.iter().map(|argument| argument.len()).sum(), DEFINITION_BYTES_MAX, "bytes in the index definition")
}

fn push_list(out: &mut Vec<Vec<u8>>, option: &str, items: &[Vec<u8>]) {
    out.extend([option.into(), items.len().to_string().into()]);
    out.extend_from_slice(items);
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::base::Rng;
    use crate::schema::{Algorithm, Element, FieldKind, Metric, VectorSpec};

    /// Generates random arguments of FT.CREATE, which may or may not be valid.
    pub(crate) fn random_line(rng: &mut Rng) -> String {
        let options = "ON JSON|ON hash|PREFIX 2 a: b:|PREFIX 0|LANGUAGE German|SCORE 0.25|SCORE 1e-30|SCORE_FIELD s\
            |STOPWORDS 0|STOPWORDS 3 b A a|SKIPINITIALSCAN|NOHL|PREFIX 99|SCORE";
        let names = "a|b|c|d|$.e[*] AS e|f AS g|weight|text|AS|AS AS text|SORTABLE AS AS|h AS SCHEMA|$[";
        let types = "TEXT|TEXT WEIGHT 0.1 NOSTEM|TEXT INDEXEMPTY WITHSUFFIXTRIE|TAG|TAG SEPARATOR ; CASESENSITIVE|NUMERIC\
            |GEO INDEXMISSING|VECTOR FLAT 6 TYPE INT8 DIM 3 DISTANCE_METRIC IP|VECTOR HNSW 3 M|TEXT WEIGHT\
            |VECTOR HNSW 10 TYPE FLOAT64 DIM 2 DISTANCE_METRIC COSINE M 5 EPSILON 0.5";
        let mut pattern = vec![options; rng.below(3) as usize];
        pattern.push("SCHEMA");
        for _ in 0..=rng.below(3) {
            pattern.extend([names, types, "||||SORTABLE|SORTABLE UNF|NOINDEX"]);
        }
        pattern.iter().fold("idx".to_owned(), |line, choices| {
            let choices: Vec<_> = choices.split('|').collect();
            format!("{line} {}", choices[rng.below(choices.len() as u64) as usize])
        })
    }

    fn slices(arguments: &[Vec<u8>]) -> Vec<&[u8]> {
        arguments.iter().map(Vec::as_slice).collect()
    }

    fn alter(schema: &Schema, line: &str) -> Result<Schema, CommandError> {
        schema.altered(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
    }

    #[test]
    fn defaults_depend_on_the_key_type() {
        let hash = Schema::from_line("i SCHEMA a TAG SORTABLE n NUMERIC SORTABLE").unwrap();
        assert_eq!(hash.prefixes, [b""]);
        assert_eq!(hash.fields[0].kind, FieldKind::Tag { separator: Some(b','), is_case_sensitive: false });
        assert_eq!((hash.fields[0].is_unnormalized, hash.fields[1].is_unnormalized), (false, true));

        let json = Schema::from_line("i on json schema $.a as a tag sortable").unwrap();
        assert_eq!(json.fields[0].kind, FieldKind::Tag { separator: None, is_case_sensitive: false });
        assert!(json.fields[0].is_unnormalized);
    }

    #[test]
    fn tuning_options_are_discarded() {
        let tuned = "i MAXTEXTFIELDS NOHL INDEXALL ENABLE SCHEMA \
            v VECTOR HNSW 10 TYPE FLOAT32 DIM 4 DISTANCE_METRIC L2 INITIAL_CAP 9 EPSILON 0.3";
        let schema = Schema::from_line(tuned).unwrap();
        assert_eq!(
            schema,
            Schema::from_line("i SCHEMA v VECTOR HNSW 6 DIM 4 TYPE float32 DISTANCE_METRIC l2").unwrap()
        );
        let algorithm = Algorithm::Hnsw { m: 16, ef_construction: 200, ef_runtime: 10, epsilon: 0.01 };
        let spec = VectorSpec {
            element: Element::Float32,
            dim: 4,
            metric: Metric::L2,
            algorithm,
            recorded: Default::default(),
        };
        assert_eq!(schema.fields[0].kind, FieldKind::Vector(spec));
    }

    #[test]
    fn errors_name_the_cause() {
        let cases = [
            ("k ON HASH", "No schema found"),
            ("k SCHEMA", "Fields arguments are missing"),
            ("k foo SCHEMA a TEXT", "Unknown argument `foo`"),
            ("k ON x SCHEMA a TEXT", "Invalid rule type: x"),
            ("k SCORE 2 SCHEMA a TEXT", "Invalid score"),
            ("k SCHEMA a TEXT a TAG", "Duplicate field in schema - a"),
            ("k SCHEMA a foo", "Invalid field type for field `a`"),
            ("k SCHEMA a TEXT SORTABLE NOSTEM", "Field `NOSTEM` does not have a type"),
            ("k SCHEMA a TAG SEPARATOR ab", "Tag separator must be a single character. Got `ab`"),
            ("k SCHEMA a TEXT WEIGHT x", "Bad arguments for weight: Could not convert argument to expected type"),
            (
                "k SCHEMA a GEO INDEXMISSING NOINDEX",
                "Field `a` cannot be defined with both `NOINDEX` and `INDEXMISSING`",
            ),
            ("k SCHEMA a VECTOR FLAT 2 M 2", "Bad arguments for algorithm FLAT: M"),
            (
                "k SCHEMA a VECTOR FLAT 4 TYPE FLOAT32 DIM 2",
                "Missing mandatory parameter: cannot create FLAT index without specifying DISTANCE_METRIC argument",
            ),
            ("k SCHEMA a VECTOR FLAT 2 DIM 32769", "ERR DIM must be between 1 and 32768"),
            ("k FILTER 1 SCHEMA a TEXT", "ERR FILTER is not supported"),
            ("k LANGUAGE klingon SCHEMA a TEXT", "ERR LANGUAGE klingon is not supported"),
            ("k SCHEMA a TEXT PHONETIC dm:en", "ERR PHONETIC is not supported"),
            ("k SCHEMA a GEOSHAPE", "ERR GEOSHAPE is not supported"),
            ("k SCHEMA a VECTOR SVS-VAMANA 2 M 2", "Bad arguments for algorithm SVS-VAMANA: M"),
        ];
        for (line, expected) in cases {
            assert_eq!(Schema::from_line(line).unwrap_err().to_string(), expected, "{line}");
        }
    }

    #[test]
    fn field_limits_are_exact() {
        for (kind, limit) in [("TAG", FIELDS_MAX), ("TEXT", TEXT_FIELDS_MAX)] {
            let fields: String = (0..limit).map(|number| format!(" f{number} {kind}")).collect();
            let full = Schema::from_line(&format!("i SCHEMA{fields}")).unwrap();
            let error = alter(&full, &format!("SCHEMA ADD last {kind}")).unwrap_err();
            assert!(error.to_string().ends_with(&format!("the limit is {limit}")));
        }
    }

    #[test]
    fn a_field_may_be_named_like_an_option() {
        let schema = alter(&Schema::from_line("i SCHEMA a TEXT").unwrap(), "SCHEMA ADD weight NUMERIC").unwrap();
        assert_eq!(Schema::parse(&slices(&schema.arguments())).unwrap(), schema);
        assert_eq!(
            Schema::from_line("i SCHEMA a TEXT SORTABLE weight NUMERIC SORTABLE tag TAG").unwrap().fields.len(),
            3
        );
    }

    #[test]
    fn random_definitions_round_trip() {
        let mut rng = Rng::new(1);
        let mut valid_count = 0;
        for _ in 0..3000 {
            let line = random_line(&mut rng);
            let Ok(schema) = Schema::from_line(&line) else { continue };
            valid_count += 1;
            assert_eq!(Schema::parse(&slices(&schema.arguments())).as_ref(), Ok(&schema), "{line}");
            assert_eq!(schema.alter_arguments(&schema), None);
            let older = Schema { fields: schema.fields[..1].to_vec(), ..schema.clone() };
            if schema.fields.len() > 1 {
                let arguments = schema.alter_arguments(&older).unwrap();
                assert_eq!(older.altered(&slices(&arguments)).as_ref(), Ok(&schema), "{line}");
                assert_eq!(older.alter_arguments(&schema), None);
                assert_eq!(schema.alter_arguments(&Schema { name: "other".into(), ..older }), None);
            }
        }
        assert!(valid_count > 500, "{valid_count}");
    }
}
