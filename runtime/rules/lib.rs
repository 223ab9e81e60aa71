//! Policy files: CEL rules that allow, deny or ask about tool calls.
