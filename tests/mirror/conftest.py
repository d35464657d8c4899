def pytest_addoption(parser):
    parser.addoption("--seed", type=int, default=1, help="the seed of the statements that change PostgreSQL's tables")
