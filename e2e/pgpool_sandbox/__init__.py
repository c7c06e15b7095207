"""Programs that test pgpool in one container without a network. e2e/test_pgpool_fuzz.py starts them."""
