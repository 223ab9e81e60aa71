# What the LiteLLM proxy serves to the tests. The variables come from the one who starts it.
model_list:
  # Answers of the proxy itself.
  - model_name: gpt-mock
    litellm_params: {model: openai/gpt-mock, api_key: none, mock_response: "Hello from the mock"}
  - model_name: claude-mock
    litellm_params: {model: anthropic/claude-sonnet-4-5, api_key: none, mock_response: "Hello from the claude mock"}
  - model_name: ratelimited
    litellm_params: {model: openai/gpt-mock, api_key: none, mock_response: "litellm.RateLimitError"}
  - model_name: broken
    litellm_params: {model: openai/gpt-mock, api_key: none, mock_response: "litellm.InternalServerError"}
  # The llama.cpp server behind the proxy.
  - model_name: llama-real
    litellm_params:
      model: openai/t
      api_key: os.environ/LLAMA_KEY
      api_base: os.environ/LLAMA_API_BASE
      # A pooled connection may have been closed by the server, and the proxy does not retry.
      extra_headers: {Connection: close}
general_settings:
  master_key: os.environ/LITELLM_MASTER_KEY
litellm_settings:
  # Whoever asks decides whether to ask again.
  num_retries: 0
