"""Serves SmolLM3-3B with llama.cpp on loopback, at temperature 0 and without thinking, until its standard input ends.

Usage: local_model.py DIRECTORY [--own-template]

The first start downloads 6 GB from Hugging Face and converts them to a 4-bit file in the directory. The first line of the output is
the server's URL. With the model's own chat template, llama.cpp returns tool calls as text.
"""

import json
import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import gguf
import huggingface_hub
import numpy
import xllamacpp

# llama.cpp derives its parser of tool calls from the way in which a template renders them, and the model's own renders none.
CONTENT = r'content.lstrip("\n")'
CONTENT_AND_CALLS = (
    CONTENT
    + r""" -}}{%- for call in message.tool_calls or [] -%}
{{- '<tool_call>\n{"name": "' ~ call.function.name ~ '", "arguments": ' ~ (call.function.arguments | tojson) ~ '}\n</tool_call>' -}}
{%- endfor -%}{{- "" """
)

# Without this reminder, the 4-bit model usually omits the tags by which the server recognizes a call.
CALL_FORMAT = r"<args-json-object>}\n</tool_call>"
REMINDER = r"\nAlways start a function call with the <tool_call> tag. Without it, nothing runs."


def tensors(source: Path) -> Iterator[tuple[str, Any]]:
    """Yields the tensors of the safetensors files, widened from bfloat16."""
    for path in sorted(source.glob("*.safetensors")):
        with path.open("rb") as file:
            index = json.loads(file.read(int.from_bytes(file.read(8), "little")))
            data = numpy.memmap(path, numpy.uint16, "r", file.tell())
        index.pop("__metadata__", None)
        for name, entry in index.items():
            start, end = (offset // 2 for offset in entry["data_offsets"])
            yield (
                name,
                (data[start:end].astype(numpy.uint32) << 16)
                .view(numpy.float32)
                .reshape(entry["shape"]),
            )


def convert(source: Path, target: Path) -> None:
    config = json.loads((source / "config.json").read_text())
    head_size = config["hidden_size"] // config["num_attention_heads"]
    writer = gguf.GGUFWriter(target, "smollm3")
    writer.add_rope_dimension_count(head_size)
    for key, name in {
        "block_count": "num_hidden_layers",
        "context_length": "max_position_embeddings",
        "embedding_length": "hidden_size",
        "feed_forward_length": "intermediate_size",
        "head_count": "num_attention_heads",
        "head_count_kv": "num_key_value_heads",
        "layer_norm_rms_eps": "rms_norm_eps",
        "rope_freq_base": "rope_theta",
    }.items():
        getattr(writer, f"add_{key}")(config[name])

    tokenizer = json.loads((source / "tokenizer.json").read_text())
    added = {token["content"]: token for token in tokenizer["added_tokens"]}
    numbers = tokenizer["model"]["vocab"] | {
        text: token["id"] for text, token in added.items()
    }
    tokens = sorted(numbers, key=numbers.get)
    kinds = {
        None: gguf.TokenType.NORMAL,
        True: gguf.TokenType.CONTROL,
        False: gguf.TokenType.USER_DEFINED,
    }
    writer.add_tokenizer_model("gpt2")
    writer.add_tokenizer_pre("smaug-bpe")
    writer.add_token_list(tokens)
    writer.add_token_types(
        [kinds[added.get(text, {}).get("special")] for text in tokens]
    )
    gguf.SpecialVocab(source, load_merges=True).add_to_gguf(writer)
    writer.add_add_bos_token(False)

    names = gguf.get_tensor_name_map(
        gguf.MODEL_ARCH.SMOLLM3, config["num_hidden_layers"]
    )
    for name, tensor in tensors(source):
        if ".q_proj." in name or ".k_proj." in name:
            # llama.cpp expects the two halves of each head interleaved.
            tensor = (
                tensor.reshape(-1, 2, head_size // 2, tensor.shape[1])
                .swapaxes(1, 2)
                .reshape(tensor.shape)
            )
        types = gguf.GGMLQuantizationType
        kind = (
            types.F32
            if tensor.ndim == 1
            else types.Q8_0
            if "embed" in name
            else types.Q4_0
        )
        writer.add_tensor(
            names.get_name(name, [".weight"]),
            gguf.quantize(tensor, kind),
            raw_dtype=kind,
        )
    writer.write_header_to_file()
    writer.write_kv_data_to_file()
    writer.write_tensors_to_file()
    writer.close()


def main(directory: Path, has_own_template: bool) -> None:
    source = directory / "source"
    model = directory / "model.gguf"
    if not model.exists():
        wanted = ["*.json", "*.jinja", "*.safetensors"]
        huggingface_hub.snapshot_download(
            "HuggingFaceTB/SmolLM3-3B", local_dir=source, allow_patterns=wanted
        )
        convert(source, directory / "partial.gguf")
        (directory / "partial.gguf").rename(model)
    template = (
        "{%- set enable_thinking = false -%}"
        + (source / "chat_template.jinja").read_text()
    )
    if not has_own_template:
        template = template.replace(CONTENT, CONTENT_AND_CALLS)
        template = template.replace(CALL_FORMAT, CALL_FORMAT + REMINDER)
    settings = xllamacpp.CommonParams()
    settings.chat_template = template
    settings.model.path = str(model)
    settings.hostnames = ["127.0.0.1"]
    settings.port = 0
    settings.n_ctx = 8192
    settings.n_parallel = 1
    settings.cpuparams.n_threads = settings.cpuparams_batch.n_threads = len(
        os.sched_getaffinity(0)
    )
    settings.sampling.temp = 0.0
    settings.use_jinja = settings.offline = True
    server = xllamacpp.Server(settings)
    print(server.listening_address, flush=True)
    sys.stdin.read()
    # An orderly shutdown can hang.
    os._exit(0)


if __name__ == "__main__":
    main(Path(sys.argv[1]), "--own-template" in sys.argv)
