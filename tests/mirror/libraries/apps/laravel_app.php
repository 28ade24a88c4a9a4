<?php
// A team's application on Laravel's queue: php laravel_app.php, and the arguments of ../adapter.py.
// It has Debian's components without the framework, so it wires them itself. The worker, the drivers, the migrations
// and queue:retry are Laravel's own. The bank knows a job by its uuid or, with BY_ID, by its row's id.

namespace App\Jobs;

use Illuminate\Bus;
use Illuminate\Container\Container;
use Illuminate\Contracts;
use Illuminate\Database;
use Illuminate\Queue;
use Illuminate\Support\Facades\Facade;
use Symfony\Component\Console;

foreach (['Bus', 'Encryption', 'Events', 'Queue'] as $component) {
    require_once "Illuminate/$component/autoload.php";
}

class ValidationException extends \Exception
{
}

class Pay implements Contracts\Queue\ShouldQueue
{
    use Bus\Batchable, Bus\Queueable, Queue\InteractsWithQueue;

    public $tries = 1;
    public $backoff = 7200;
    public $lifetime;

    // Like most jobs it has a protected property, which puts \u0000 into the payload.
    public function __construct(protected array $order)
    {
    }

    public function retryUntil()
    {
        return $this->lifetime ? time() + $this->lifetime : null;
    }

    public function handle()
    {
        if ($this->batch()?->cancelled()) {
            return;
        }
        $name = getenv('BY_ID') ? $this->job->getJobId() : $this->job->uuid();
        $request = ['method' => 'POST', 'header' => 'Content-Type: application/json', 'timeout' => 86400];
        $request += ['content' => json_encode((object) $this->order), 'ignore_errors' => true];
        $text = file_get_contents("{$GLOBALS['argv'][3]}/$name", false, stream_context_create(['http' => $request]));
        $error = match (explode(' ', $http_response_header[0])[1]) {
            '201' => null,
            '422' => new ValidationException($text),
            default => new \RuntimeException($text),
        };
        if ($error) {
            // Until its retryUntil, Laravel would retry the job whatever its tries.
            $this->lifetime ? $this->fail($error) : throw $error;
        }
    }
}

class SecretPay extends Pay implements Contracts\Queue\ShouldBeEncrypted
{
}

class ErrorLog implements Contracts\Debug\ExceptionHandler
{
    public function report(\Throwable $e)
    {
        error_log((string) $e);
    }

    public function shouldReport(\Throwable $e)
    {
        return true;
    }

    public function render($request, \Throwable $e)
    {
    }

    public function renderForConsole($output, \Throwable $e)
    {
    }
}

class Application extends Container
{
    // The commands of later releases ask this.
    public function runningUnitTests()
    {
        return false;
    }
}

function application(string $url): Container
{
    parse_str(explode('?', $url, 2)[1], $login);
    $app = Container::setInstance(new Application());
    $app->instance(Contracts\Container\Container::class, $app);
    $app->instance('events', $events = new \Illuminate\Events\Dispatcher($app));
    $app->instance(Contracts\Events\Dispatcher::class, $events);
    $app->instance(Contracts\Encryption\Encrypter::class, new \Illuminate\Encryption\Encrypter(str_repeat('k', 16)));
    Facade::setFacadeApplication($app);

    $database = new Database\Capsule\Manager($app);
    $name = basename(explode('?', $url)[0]);
    $database->addConnection(['driver' => 'pgsql', 'database' => $name, 'username' => $login['user']] + $login);
    $app->instance('db', $database->getDatabaseManager());
    $app->bind('db.schema', fn () => $app['db']->connection()->getSchemaBuilder());

    $queues = new Queue\Capsule\Manager($app);
    $driver = ['driver' => 'database', 'table' => 'jobs', 'queue' => 'default'];
    $queues->addConnection($driver + ['retry_after' => (int) getenv('RETRY_AFTER') ?: 90], 'database');
    $app['config']['queue.default'] = 'database';
    $app->instance('queue', $queues->getQueueManager());
    $app->instance('queue.failer', new Queue\Failed\DatabaseUuidFailedJobProvider($app['db'], 'default', 'failed_jobs'));
    $app->instance(Contracts\Bus\Dispatcher::class, new Bus\Dispatcher($app, fn () => $app['queue']->connection()));
    $batches = new Bus\BatchFactory($app['queue']);
    $app->instance(Bus\BatchRepository::class, new Bus\DatabaseBatchRepository($batches, $app['db']->connection(), 'job_batches'));
    return $app;
}

function migrate(Container $app): void
{
    $stubs = dirname((new \ReflectionClass(Queue\Console\RetryCommand::class))->getFileName()) . '/stubs';
    foreach (['jobs' => 'jobs', 'failed_jobs' => 'failed_jobs', 'batches' => 'job_batches'] as $stub => $table) {
        $code = strtr(file_get_contents("$stubs/$stub.stub"), ['{{table}}' => $table, '{{tableClassName}}' => $stub]);
        (eval("?>$code") ?? new ("Create{$stub}Table"))->up();
    }
}

// Returns the id and the uuid of the new row.
function enqueue(Container $app, array $order, array $options): array
{
    $job = empty($options['encrypted']) ? new Pay($order) : new SecretPay($order);
    [$job->tries, $job->lifetime] = [$options['tries'], $options['lifetime'] ?? null];
    $job->chained = empty($options['chained']) ? [] : [serialize(new Pay([]))];
    if (!empty($options['batched'])) {
        // The job's failure cancels its batch, unless that allows failures.
        $batch = (new Bus\PendingBatch($app, collect()))->allowFailures($options['allows_failures'] ?? false);
        $job->withBatchId($app[Bus\BatchRepository::class]->store($batch)->id);
        $app[Bus\BatchRepository::class]->incrementTotalJobs($job->batchId, 1);
    }
    // In one transaction, so that no worker takes the row before it is read.
    return $app['db']->transaction(function () use ($app, $job, $options) {
        $id = $app['queue']->connection()->later($options['delay'], $job, '', $options['queue'] ?? null);
        return [(string) $id, json_decode($app['db']->table('jobs')->find($id)->payload)->uuid];
    });
}

function retry(Container $app, string $uuid): void
{
    $command = new Queue\Console\RetryCommand();
    $command->setLaravel($app);
    $command->run(new Console\Input\ArrayInput(['id' => [$uuid]]), new Console\Output\NullOutput());
}

function work(Container $app): int
{
    $log = fn ($failed) => $app['queue.failer']->log(
        $failed->connectionName, $failed->job->getQueue(), $failed->job->getRawBody(), $failed->exception
    );
    $app['events']->listen(Queue\Events\JobFailed::class, $log);
    $worker = new Queue\Worker($app['queue'], $app['events'], new ErrorLog(), fn () => false);
    return $worker->daemon('database', 'default', new Queue\WorkerOptions(timeout: 0, sleep: 0.2));
}

[, $url, $role] = $argv;
if ($role === 'client') {
    $app = application($url);
    while ($line = fgets(STDIN)) {
        $values = json_decode($line, true);
        echo json_encode((__NAMESPACE__ . '\\' . array_shift($values))($app, ...$values)), "\n";
    }
    exit;
}
// A Laravel worker runs one job at a time, so each slot is a process.
for ($slot = 0; $slot < $argv[4]; $slot++) {
    if (pcntl_fork() === 0) {
        exit(work(application($url)));
    }
}
pcntl_async_signals(true);
pcntl_signal(SIGTERM, fn () => error_log('stopping'), restart_syscalls: false);
while (pcntl_wait($status) > 0 || pcntl_get_last_error() === PCNTL_EINTR);
