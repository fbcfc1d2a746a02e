//! The lists of CPUs in `server-cpulist` and related directives.

/// CPU numbers in a list must be below this value.
const CPUS_MAX: usize = 1024;

/// Parses a comma-separated list of CPU numbers and ranges with an optional step, such as `1,4-7,8-16:2`.
pub fn parse_cpu_list(list: &str) -> Option<Vec<usize>> {
    let mut processors = Vec::new();
    for part in list.split(',') {
        let (range, step) = part.split_once(':').unwrap_or((part, "1"));
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        let first: usize = first.trim().parse().ok()?;
        let last: usize = last.trim().parse().ok()?;
        let step: usize = step.trim().parse().ok()?;
        if step == 0 || first > last || last >= CPUS_MAX {
            return None;
        }
        processors.extend((first..=last).step_by(step));
    }
    Some(processors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_and_steps_are_expanded() {
        assert_eq!(parse_cpu_list("1, 3"), Some(vec![1, 3]));
        assert_eq!(parse_cpu_list("4-7,8-13:2"), Some(vec![4, 5, 6, 7, 8, 10, 12]));
        for wrong in ["", "x", "3-1", "1-2:0", "1024", "1,", "-1", "1-2-3"] {
            assert_eq!(parse_cpu_list(wrong), None, "{wrong}");
        }
    }
}
