"""The file FENCEWATCH_MESSAGES: it is read completely, or refused with one sentence that shows no address."""

from pathlib import Path

import pytest

from fencewatch.workitems.features.messages.configuration import BadConfiguration, Configuration, read

SOURCE = '[[source]]\nname = "orders"\nurl = "amqp://me:canary@host/"\nqueue = "orders"\n'


@pytest.fixture
def config_file(tmp_path: Path) -> Path:
    file = tmp_path / "messages.toml"
    file.touch(mode=0o600)
    return file


def test_queues_are_read_with_the_tenants_and_job_types_that_they_allow(config_file: Path) -> None:
    config_file.write_text(
        SOURCE
        + 'tenants = ["north"]\njob_types = ["payout.send"]\n'
        + '[[source]]\nname = "old"\nurl = "redis://host"\nqueue = "{old}"\nredeliver_seconds = 5\n'
        + '[outcomes]\nurl = "rediss://host"\nqueue = "done"\nidentifiers = true\n'
    )

    configuration = read(config_file)

    first, second = configuration.sources
    assert (first.name, first.scheme, first.label, first.queue) == ("orders", "amqp", "queue:orders", "orders")
    assert (first.tenants, first.job_types, first.redeliver_seconds) == (("north",), ("payout.send",), 60)
    assert (second.queue, second.tenants, second.redeliver_seconds) == ("{old}", (), 5)
    assert configuration.outcomes is not None
    assert (configuration.outcomes.queue, configuration.outcomes.identifiers) == ("done", True)
    assert "canary" not in repr(configuration)


def test_an_empty_file_configures_no_queue(config_file: Path) -> None:
    assert read(config_file) == Configuration()


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        ("x = 1", "must hold [[source]] entries, one [outcomes], and nothing else"),
        ("[source]\nname = 'a'", "must write each source as a [[source]] entry"),
        ("source = 7", "must write each source as a [[source]] entry"),
        ("[[source]\n", "TOML at line 1"),
        ("[[source]]\nname = 'Orders'", "in source 1: it needs a name of 1 to 40 small letters"),
        (SOURCE + SOURCE, "in source 2 (orders): it has the name of an earlier one"),
        (SOURCE.replace("amqp", "https"), "it needs a url that starts with amqp://"),
        (SOURCE.replace('queue = "orders"', ""), "it needs a queue"),
        (SOURCE.replace('queue = "orders"', 'queue = "a b"'), "it needs a queue"),
        (SOURCE + "tenants = 'north'", "it needs tenants to be a list"),
        (SOURCE + "job_types = [1]", "it needs job_types to be a list"),
        (SOURCE + "redeliver_seconds = 0", "redeliver_seconds from 1 to 43,200"),
        (SOURCE + "redeliver_seconds = true", "redeliver_seconds from 1 to 43,200"),
        (SOURCE + "tenant = 'north'", "it has a key that is none of job_types, name, queue"),
        ("outcomes = 1", "is wrong in [outcomes]: it is no table"),
        ("[outcomes]\nurl = 'sqs://eu'\nqueue = 'a'", "is wrong in [outcomes]: it needs a url"),
        ("[outcomes]\nurl = 'redis://h'\nqueue = 'a'\nidentifiers = 'no'", "identifiers to be true or false"),
    ],
)
def test_an_error_names_its_place_in_the_file_and_no_address(text: str, sentence: str, config_file: Path) -> None:
    config_file.write_text(text)

    with pytest.raises(BadConfiguration) as refused:
        read(config_file)

    assert sentence in str(refused.value)
    assert "canary" not in str(refused.value)
    assert str(refused.value).startswith("FENCEWATCH_MESSAGES: the file messages.toml ")


def test_a_missing_file_and_one_that_others_may_read_are_refused(config_file: Path) -> None:
    config_file.chmod(0o640)
    with pytest.raises(BadConfiguration, match="`chmod 600` it"):
        read(config_file)
    with pytest.raises(BadConfiguration, match="cannot be read: No such file"):
        read(config_file.with_name("other.toml"))
    config_file.chmod(0o600)
    config_file.write_bytes(b"\xff")
    with pytest.raises(BadConfiguration, match="not valid UTF-8"):
        read(config_file)
