//! Checks responses of the JSON API against the OpenAPI document.

use std::sync::LazyLock;

use serde_json::Value;

pub(crate) static DOCUMENT: LazyLock<Value> = LazyLock::new(|| {
    serde_json::from_str(include_str!("../../src/assets/openapi.json")).expect("valid JSON")
});

/// Asserts that every field of a successful response is documented with its type.
pub(crate) fn assert_documented(method: &str, url: &str, response: &Value) {
    let path = url.split('?').next().expect("a path");
    let content = &DOCUMENT["paths"][path][method]["responses"]["200"]["content"];
    assert_eq!(check(&content["application/json"]["schema"], response), Ok(()), "{method} {url}");
}

fn resolve(schema: &Value) -> &Value {
    schema["$ref"]
        .as_str()
        .map_or(schema, |it| DOCUMENT.pointer(&it[1..]).expect("a valid reference"))
}

fn check(schema: &Value, value: &Value) -> Result<(), String> {
    let schema = resolve(schema);
    if let Some(choices) = schema["oneOf"].as_array().or(schema["anyOf"].as_array()) {
        return choices.iter().map(|it| check(it, value)).reduce(Result::or).expect("a choice");
    }
    let kind = Value::from(match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    });
    let types =
        schema["type"].as_array().map_or(std::slice::from_ref(&schema["type"]), Vec::as_slice);
    let has_type = types.iter().any(|it| *it == kind || it == "integer" && value.is_i64());
    if !has_type || schema["enum"].as_array().is_some_and(|it| !it.contains(value)) {
        return Err(format!("{value} does not match {schema}"));
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        let declared = [schema, resolve(&schema["allOf"][0])]
            .into_iter()
            .find_map(|it| it["properties"].get(name));
        check(declared.unwrap_or(&schema["additionalProperties"]), field)
            .map_err(|it| format!("{name}: {it}"))?;
    }
    value.as_array().into_iter().flatten().try_for_each(|item| check(&schema["items"], item))
}
