//! Finds out whether a rule's tests keep bad input from its `ELSE`, by trying such input.

use serde_json::Value as Json;

use super::fields;
use crate::expr::{Expr, Fragment, Function, Path, Row};

/// Whether a message whose `field` is null or `"unavailable"` can pass `filter`, leave `condition`
/// undecided, and meet none of the `conditions` that name the field.
pub(super) fn reaches_else(
    filter: Option<&Expr>,
    conditions: &[Fragment],
    condition: &Expr,
    field: &Path,
) -> bool {
    let all = conditions.iter().map(|it| &it.expr);
    [Json::Null, "unavailable".into()].into_iter().any(|bad| {
        let mut input = Json::Null;
        for other in all.clone().chain(filter).flat_map(fields) {
            other.set(&mut input, 1.into());
        }
        field.set(&mut input, bad);
        let row = Row {
            payload: Some(&input),
            item: Some(&input),
            ..Row::default()
        };
        let is_met = |it: &Expr| fields(it).contains(&field) && it.truth(&row) == Some(true);
        condition.truth(&row).is_none()
            && !depends_on_columns(condition)
            && !all.clone().any(is_met)
            && filter.is_none_or(|it| may_pass(it, field, &row))
    })
}

/// The tried input has no topic or other column, which would leave such a condition undecided, too.
fn depends_on_columns(condition: &Expr) -> bool {
    let mut parts = condition.parts().into_iter();
    parts.any(|it| matches!(it, Expr::Column(_) | Expr::Latest(..)))
}

/// Whether a filter can be true for the row. Its parts that do not name the field count as true.
fn may_pass(filter: &Expr, field: &Path, row: &Row<'_>) -> bool {
    match filter {
        Expr::Call(Function::And, parts) => parts.iter().all(|it| may_pass(it, field, row)),
        Expr::Call(Function::Or, parts) => parts.iter().any(|it| may_pass(it, field, row)),
        _ => !fields(filter).contains(&field) || filter.truth(row) == Some(true),
    }
}
