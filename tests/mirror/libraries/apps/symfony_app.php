<?php
// An application of Symfony Messenger, whose command line ../adapter.py describes. Each of its workers is a process.
// The parts are wired as the framework does it. A message has a `reference`, because each failure changes its row's id.

namespace Symfony\Component\Messenger\Stamp;

require 'Doctrine/DBAL/autoload.php';
foreach (['Messenger', 'Messenger/Bridge/Doctrine', 'ErrorHandler', 'EventDispatcher', 'PropertyAccess', 'Serializer'] as $part) {
    require_once "Symfony/Component/$part/autoload.php";
}

// Debian's release has no chains. From 8.2, a stamp of this name holds the later messages, each of which may be an envelope.
final class ChainStamp implements StampInterface
{
    public array $messages;

    public function __construct(object ...$messages)
    {
        $this->messages = $messages;
    }
}

namespace App\Message;

use Doctrine\DBAL\DriverManager;
use Symfony\Component\EventDispatcher\EventDispatcher;
use Symfony\Component\Messenger\Bridge\Doctrine\Transport\{DoctrineTransport, PostgreSqlConnection};
use Symfony\Component\Messenger\{Envelope, EventListener, MessageBus, Middleware, Worker};
use Symfony\Component\Messenger\Exception\MessageDecodingFailedException;
use Symfony\Component\Messenger\Handler\HandlersLocator;
use Symfony\Component\Messenger\Retry\RetryStrategyInterface;
use Symfony\Component\Messenger\Stamp\{ChainStamp, DelayStamp, ErrorDetailsStamp, RedeliveryStamp, SentToFailureTransportStamp};
use Symfony\Component\Messenger\Transport\Serialization\{Normalizer\FlattenExceptionNormalizer, PhpSerializer, Serializer};
use Symfony\Component\PropertyInfo\Extractor\ReflectionExtractor;
use Symfony\Component\Serializer\{Encoder, Normalizer};
use Symfony\Contracts\Service\{ServiceLocatorTrait, ServiceProviderInterface};

// The queue of each transport.
const QUEUES = ['async' => 'default', 'mail' => 'mail', 'urgent' => 'high'];

[, $url, $role, $bankUrl, $concurrency] = $argv + [3 => '', 4 => 0];
date_default_timezone_set(getenv('PHP_ZONE') ?: 'UTC');

final class Pay
{
    public function __construct(public string $reference, public array $payload, public int $retries, public $attached = null)
    {
    }
}

final class Ship
{
}

final class ValidationError extends \Exception
{
}

// From 5.4.54, an envelope does not decode unless each key is the class of its stamps. The receiver then deletes its row.
final class StrictPhpSerializer extends PhpSerializer
{
    public function decode(array $encodedEnvelope): Envelope
    {
        $envelope = parent::decode($encodedEnvelope);
        foreach ($envelope->all() as $key => $stamps) {
            if ([$key] !== array_unique(array_map(get_class(...), $stamps))) {
                throw new MessageDecodingFailedException("$key is not the class of its stamps");
            }
        }

        return $envelope;
    }
}

final class Services implements ServiceProviderInterface
{
    use ServiceLocatorTrait;

    public static function of(array $services): self
    {
        return new self(array_map(fn ($service) => fn () => $service, $services));
    }
}

final class RetriesOfTheMessage implements RetryStrategyInterface
{
    public function isRetryable(Envelope $message, ?\Throwable $throwable = null): bool
    {
        return RedeliveryStamp::getRetryCountFromEnvelope($message) < $message->getMessage()->retries;
    }

    public function getWaitingTime(Envelope $message, ?\Throwable $throwable = null): int
    {
        return 12 * 60 * 60 * 1000;
    }
}

final class Shop
{
    private $database;
    private array $transports;
    private DoctrineTransport $failed;
    private MessageBus $bus;
    private EventDispatcher $events;

    public function __construct(string $url, private string $bankUrl)
    {
        [$name, $query] = explode('?', substr($url, strlen('postgresql:///')));
        parse_str($query, $login);
        $this->database = DriverManager::getConnection(['driver' => 'pdo_pgsql', 'dbname' => rawurldecode($name)] + $login);
        $this->transports = array_map($this->transport(...), QUEUES);
        $this->failed = $this->transport(getenv('FAILURE_QUEUE') ?: 'failed');
        $this->bus = new MessageBus([
            new Middleware\FailedMessageProcessingMiddleware(),
            new Middleware\HandleMessageMiddleware(new HandlersLocator([Pay::class => [$this->pay(...)]])),
        ]);
        $forEach = fn ($service) => Services::of(array_map(fn () => $service, QUEUES));
        $this->events = new EventDispatcher();
        array_map($this->events->addSubscriber(...), [
            new EventListener\AddErrorDetailsStampListener(),
            new EventListener\SendFailedMessageForRetryListener(Services::of($this->transports), $forEach(new RetriesOfTheMessage())),
            new EventListener\SendFailedMessageToFailureTransportListener($forEach($this->failed)),
            new EventListener\DispatchPcntlSignalListener(),
            new EventListener\StopWorkerOnSigtermSignalListener(),
        ]);
    }

    public function install(): void
    {
        $this->failed->setup();
    }

    /** The reference is the id of the message's first row. Most of what `$attached` adds, only PHP's serializer can store. */
    public function enqueue(array $payload, int $retries, int $wait, string $transport = 'async', string $attached = ''): string
    {
        $id = $this->database->fetchOne('SELECT last_value + is_called::int FROM messenger_messages_id_seq');
        $day = new \DateTimeImmutable();
        $failed = new Envelope(new Ship(), [new ErrorDetailsStamp('Lost', 0, 'parcel'), new SentToFailureTransportStamp('mail')]);
        $message = new Pay($id, $payload, $retries, match ($attached) {
            'bytes' => "\xff\x00\xfe",
            'one object twice', 'a chain and one object twice' => [$day, $day],
            'the text of a stamp' => serialize($failed->all()),
            'the beginning of an envelope' => substr(serialize($failed), 0, 200),
            'an envelope' => serialize(new Envelope(new Ship())),
            default => null,
        });
        $stamps = match ($attached) {
            'a chain', 'a chain and one object twice' => [new ChainStamp(new Envelope(new Ship(), [new DelayStamp(5)]), new Envelope(new Ship()))],
            'a chain with a failed message' => [new ChainStamp($failed)],
            default => [],
        };
        $this->transports[$transport]->send(new Envelope($message, [new DelayStamp($wait * 1000), ...$stamps]));

        return $id;
    }

    /** Decode a row as a worker does, and return the body that Symfony would store for it without the stamps of `$class`. */
    public function encodeAgain(string $id, string $class = ''): string
    {
        $body = $this->database->fetchOne('SELECT body FROM messenger_messages WHERE id = ?', [$id]);
        $serializer = new StrictPhpSerializer();

        return $serializer->encode($serializer->decode(['body' => $body])->withoutAll($class))['body'];
    }

    /** Rename a key as Fencewatch's earlier releases did. With `$failsAgain`, add the stamp of the next failure. */
    public function renameFailureStamp(string $id, bool $failsAgain): void
    {
        $body = $this->database->fetchOne('SELECT body FROM messenger_messages WHERE id = ?', [$id]);
        $envelope = unserialize(stripslashes(preg_replace('/SentTo(?=FailureTransportStamp)/', 'OnceIn', $body, 1)));
        if ($failsAgain) {
            $envelope = $envelope->with(clone unserialize(stripslashes($body))->last(SentToFailureTransportStamp::class));
        }
        $this->database->update('messenger_messages', ['body' => addslashes(serialize($envelope))], ['id' => $id]);
    }

    public function work(): void
    {
        $only = getenv('TRANSPORT');
        $receivers = $only ? [$only => $this->transports[$only] ?? $this->failed] : $this->transports;
        (new Worker($receivers, $this->bus, $this->events))->run(['sleep' => 100_000]);
    }

    private function pay(Pay $message): void
    {
        $request = ['method' => 'POST', 'header' => 'Content-Type: application/json', 'ignore_errors' => true, 'timeout' => 86400];
        $context = stream_context_create(['http' => $request + ['content' => json_encode((object) $message->payload)]]);
        $answer = file_get_contents("$this->bankUrl/$message->reference", false, $context);
        if (isset($message->payload['quotes'])) {
            $answer .= " $message->attached";
        }
        match (explode(' ', $http_response_header[0])[1]) {
            '201' => null,
            '422' => throw new ValidationError($answer),
            default => throw new \RuntimeException($answer),
        };
    }

    private function transport(string $queue): DoctrineTransport
    {
        // The contract moves rows two days back without a notification, and expects no redelivery.
        $timing = getenv('DEFAULT_TIMING') ? [] : ['redeliver_timeout' => 7 * 86400, 'check_delayed_interval' => 200];
        $connection = new PostgreSqlConnection(['queue_name' => $queue] + $timing, $this->database);

        return new DoctrineTransport($connection, 'json' === getenv('SERIALIZER') ? self::jsonSerializer() : new StrictPhpSerializer());
    }

    private static function jsonSerializer(): Serializer
    {
        $normalizers = [
            new FlattenExceptionNormalizer(),
            new Normalizer\DateTimeNormalizer(),
            new Normalizer\ArrayDenormalizer(),
            new Normalizer\ObjectNormalizer(null, null, null, new ReflectionExtractor()),
        ];

        return new Serializer(new \Symfony\Component\Serializer\Serializer($normalizers, [new Encoder\JsonEncoder()]));
    }
}

if ('client' === $role) {
    $shop = new Shop($url, $bankUrl);
    while ($line = fgets(STDIN)) {
        $values = json_decode($line, true);
        echo json_encode($shop->{array_shift($values)}(...$values)), "\n";
    }
    exit;
}
for ($n = 0; $n < $concurrency; ++$n) {
    if (0 === pcntl_fork()) {
        (new Shop($url, $bankUrl))->work();
        exit;
    }
}
pcntl_async_signals(true);
pcntl_signal(SIGTERM, fn () => print "stopping\n", false);
$failures = 0;
while (pcntl_wait($status) > 0 || PCNTL_EINTR === pcntl_get_last_error()) {
    $failures += 0 !== $status;
}
exit($failures);
