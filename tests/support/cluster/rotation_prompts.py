"""The prompts that rotate-ca shows before its three stages."""

from tests.support.phrases import phrase

START_PROMPT = phrase("needs the new ca.pem before")
LEAVES_PROMPT = phrase("must trust both CAs")
RETIRE_PROMPT = phrase("must use a certificate from the new CA")
