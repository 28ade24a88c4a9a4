-- The rules of the later release keep its new column up to date.
CREATE OR REPLACE FUNCTION fencewatch.choose_lane() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    NEW.lane := NEW.fence % 7 + length(NEW.operation_id);
    RETURN NEW;
END $$;
CREATE TRIGGER lane BEFORE INSERT OR UPDATE ON work_item FOR EACH ROW EXECUTE FUNCTION fencewatch.choose_lane();
