"""Embeds each text in the topic 'texts', and writes the vectors to 'embeddings' exactly once.

pip install --constraint constraints.txt --editable '.[examples]'
raylog topics create texts embeddings
echo 'A cat sleeps on the sofa.' | raylog produce texts
python examples/embeddings.py [--until-caught-up]
raylog consume embeddings --from-beginning --exit --read-committed

Readers need isolation.level=read_committed. Without it, they also receive the aborted output of a job that crashed.
"""

import sys

import numpy as np

import raylog.data as rd

MODEL = "Xenova/all-MiniLM-L6-v2"
"""The ONNX form of sentence-transformers/all-MiniLM-L6-v2 (Apache-2.0), which needs no PyTorch."""


class Embedder:
    def __init__(self) -> None:
        from huggingface_hub import hf_hub_download
        from onnxruntime import InferenceSession
        from tokenizers import Padding, Tokenizer, Truncation

        tokenizer = Tokenizer.from_file(hf_hub_download(MODEL, "tokenizer.json"))
        tokenizer.padding, tokenizer.truncation = Padding(), Truncation(256)
        self.tokenizer = tokenizer.compile()
        self.model = InferenceSession(hf_hub_download(MODEL, "onnx/model.onnx"))

    def __call__(self, batch: dict[str, np.ndarray]) -> dict[str, np.ndarray]:
        encoded = self.tokenizer.encode_batch([text or "" for text in batch["value"]])
        ids = np.array([each.ids for each in encoded], np.int64)
        mask = np.array([each.attention_mask for each in encoded], np.int64)
        tokens = self.model.run(None, {"input_ids": ids, "attention_mask": mask, "token_type_ids": 0 * ids})[0]
        pooled = (tokens * mask[:, :, None]).sum(axis=1, dtype=np.float32)
        vectors = pooled / np.linalg.norm(pooled, axis=1, keepdims=True)
        is_deleted = np.array([text is None for text in batch["value"]])
        return {"key": batch["key"], "text": batch["value"], "embedding": vectors, "_tombstone": is_deleted}


if __name__ == "__main__":
    rd.map_stream(
        "texts",
        Embedder,
        group="embedder",
        output_topic="embeddings",
        columns=["key", "value"],
        values="text",
        batch_size=32,
        window_s=1,
        until_caught_up="--until-caught-up" in sys.argv,
    )
