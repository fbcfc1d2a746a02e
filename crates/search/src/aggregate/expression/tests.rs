use super::*;
use crate::aggregate::EXPRESSION_DEPTH_MAX;
use crate::base::Rng;

/// Expressions with their results in RediSearch 2.10.5. Division by zero and remainders of fractions follow 8.10.
const RECORDED: &str = r#"
1/3 => 0.333333333333
123456789012345678 => 123456789012345680
1e19 => 1e+19
0.00001 => 1e-05
1234567890123.5 => 1.23456789012e+12
-0 => 0
1/0 => inf
-1/0 => -inf
0/0 => nan
log(0) => -inf
-inf => -inf
-7%3 => -1
7.5%2 => 1.5
7%0 => nan
-2^2 => 4
2*3%4 => 2
8/2*2 => 8
1+2*3 => 7
!0+1 => 0
1+!0 => 2
!2==1 => 1
!0&&0 => 0
0&&0||1 => 1
2&&3 => 1
1<2==1 => 1
NULL => null
NULL==NULL => 1
NULL<1 => 1
NULL+1 => Could not convert value to a number
@nope||1 => nope: has no value, consider using EXISTS if applicable
exists(@nope) => 0
exists(NULL) => 1
"2"+1 => 3
"10"<"9" => 1
"10"<9 => 0
"a"==1 => 0
"a"!=1 => 1
"a"<1 => Error converting string 'a' to number
""==0 => 1
!"0" => 0
@n=="1.5" => 1
'a\'b' => a'b
"a\nb" => a\nb
"a\\b" => a\b
foo => Unknown symbol 'foo'
foo(1) => Unknown function name 'foo'
1 1 => Syntax error at offset 2 near '1'
@n==1.5 AND 1 => Syntax error at offset 8 near 'AND'
UPPER("a") => A
upper(1) => null
upper("a","b") => Invalid arguments for function 'upper'
lower("ÀB") => Àb
abs("x") => nan
abs("-2") => 2
ceil(1.2) => 2
floor(-1.2) => -2
log2(8) => 3
exp(1) => 2.71828182846
substr("hello",1,2) => el
substr("hello",-3,-1) => ll
substr("hello",1.9,99) => ello
strlen(substr("hello",-9,2)) => 0
format("%s-%s%%",1.5,"a") => 1.5-a%
format("%d",1) => Unknown format specifier passed
format("%s") => Not enough arguments for format
format("a%") => Bad format string!
format("%s",NULL) => (null)
split("a, b,,c ") => [a b c]
split("a-b_c","-_","a") => [b c]
startswith("abc","ab") => 1
contains("aaa","aa") => 2
contains("abc","") => 4
strlen("é") => 2
to_number("x") => to_number: cannot convert string 'x'
to_str(1.5) => 1.5
timefmt(1e9) => 2001-09-09T01:46:40Z
timefmt(-1) => 1969-12-31T23:59:59Z
timefmt(1e18) => null
timefmt(1.7e12) => 55840-11-08T22:13:20Z
timefmt(1609459200,"%F %G %g %V %j %a") => 2021-01-01 2020 20 53 001 Fri
timefmt(-259200,"%F %G %V %j %a") => 1969-12-29 1970 01 363 Mon
parsetime("9999-12-31","%F") => 253402214400
timefmt(1e9,"%a %A %b %B %c|%C %d %D %e %g %G") => Sun Sunday Sep September Sun Sep  9 01:46:40 2001|20 09 09/09/01  9 01 2001
timefmt(1e9,"%I %j %k %l %P %r %R %s %u %U %V %w %W") => 01 252  1  1 am 01:46:40 AM 01:46 1000000000 7 36 36 0 36
timefmt(1e9,"%z %Z %% %Q %-d") => +0000 GMT % %Q 9
parsetime("2001-09-09T01:46:40Z","%FT%TZ") => 1000000000
parsetime("x","%Y") => null
parsetime("2001","%Y") => 978220800
parsetime("2001-02-03 x","%F") => 981158400
parsetime("3 feb 01 4pm +0100","%d %b %y %I%p %z") => 981216000
parsetime("12:30","%H:%M") => -2209030200
parsetime("2001 45","%Y %j") => 982108800
minute(1e9) => 999999960
hour(1e9) => 999997200
day(1e9) => 999993600
month(1e9) => 999302400
dayofweek(1e9) => 0
dayofmonth(1e9) => 9
dayofyear(1e9) => 251
monthofyear(1e9) => 8
year(1e9) => 2001
year(-1) => null
geodistance("1.5,2.5",2,3) => 78603.47
geodistance(1.5,2.5,"2 3") => 78603.47
geodistance("x","2,3") => Invalid geo string
geodistance(1,2) => nan
"#;

/// Conventional syntax that RediSearch 2.10.5 rejects or parses differently, and short-circuit evaluation.
const CONVENTIONAL: &str = r#"
2*3^2 => 18
2^3^2 => 512
1||0&&0 => 1
1-2-3 => -4
-@n-1 => -2.5
.5 => 0.5
exists(@nope) && @nope>1 => 0
case(exists(@nope),@nope,"none") => none
"#;

fn evaluate(text: &[u8]) -> String {
    fn show(value: &Value) -> String {
        match value {
            Value::Null => "null".to_owned(),
            Value::List(values) => format!("[{}]", values.iter().map(show).collect::<Vec<_>>().join(" ")),
            _ => String::from_utf8_lossy(&value.to_text()).into_owned(),
        }
    }
    let row = [Value::Missing, Value::Number(1.5)];
    let expression = Expression::parse(text, &mut |name| Ok(usize::from(name == b"n")));
    let value = expression.and_then(|expression| expression.evaluate(&row, &mut Work::default()));
    value.map_or_else(|error| error.to_string(), |value| show(&value))
}

#[test]
fn expressions_have_the_expected_results() {
    for (text, expected) in RECORDED.lines().chain(CONVENTIONAL.lines()).filter_map(|line| line.split_once(" => ")) {
        assert_eq!(evaluate(text.as_bytes()), expected, "{text}");
    }
}

#[test]
fn a_formatted_time_parses_to_itself() {
    let mut rng = Rng::new(1);
    for seconds in (0..500).map(|_| rng.below(200_000_000_000) as i64 - 30_000_000_000).chain([951_782_400]) {
        assert_eq!(evaluate(format!("parsetime(timefmt({seconds},'%c'),'%c')").as_bytes()), seconds.to_string());
    }
}

#[test]
fn nesting_is_limited_and_chains_are_not() {
    for opening in ["(", "!", "-", "abs(", "2^"] {
        let error = evaluate(format!("{}1", opening.repeat(10_000)).as_bytes());
        assert!(error.contains(&format!("expression: the limit is {EXPRESSION_DEPTH_MAX}")), "{opening}: {error}");
    }
    assert_eq!(evaluate(format!("{}1", "(@n==2 && @n<3) || ".repeat(2000)).as_bytes()), "1");
}

#[test]
fn damaged_expressions_never_panic() {
    let texts: Vec<&str> = RECORDED.lines().filter_map(|line| Some(line.split_once(" => ")?.0)).collect();
    let pieces = ["\\", "\"", "'", "(", ")", ",", "-", "@", "%", "e", ".", "\0", "é", "1e308", "-1e19", "inf", "(0/0)"];
    let (mut rng, mut evaluated) = (Rng::new(2), 0);
    let mut below = |bound: usize| rng.below(bound as u64) as usize;
    for _ in 0..20_000 {
        let mut text = texts[below(texts.len())].as_bytes().to_vec();
        for _ in 0..=below(3) {
            let start = below(text.len() + 1);
            let end = text.len().min(start + below(4));
            let piece = [pieces[below(pieces.len())], texts[below(texts.len())], ""][below(3)];
            text.splice(start..end, piece.bytes());
        }
        evaluated += usize::from(!evaluate(&text).starts_with("Syntax error"));
    }
    assert!(evaluated > 2000, "{evaluated}");
}
